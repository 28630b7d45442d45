"""Plans ``install`` and ``uninstall``.

What ``install`` is told is what a node would be told. The service has it in a file; what that said
before, or the file named by ``--config``, holds where nothing else is said now.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.cli.config import value_types
from anchor.cli.config.loader import Given, read_environment, read_flags, unknown_variables
from anchor.cli.config.options import NODE_OPTIONS, VERB_OPTIONS, Option
from anchor.cli.help import of_offline_verb
from anchor.cli.parse.actions import Mistakes, Plan, RunInstall, RunUninstall, Show
from anchor.cli.parse.node import plan_node
from anchor.cli.parse.sources import SWITCHES, Sources, merged

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from anchor.cli.parse.actions import Setting

SETTINGS_FILE = Path("/etc/anchor/anchor.toml")
CERTIFICATES = Path("/etc/anchor/secure")
DATA = Path("/var/lib/anchor/data")

_ELSEWHERE = {
    "--cluster": "is for trying things out; a service is one node",
    "--tui": "a service has no terminal; see the verb dashboard",
}
_OPTIONS = tuple(option for option in NODE_OPTIONS if option.flag not in _ELSEWHERE)


def plan_for(
    verb: str,
    arguments: Sequence[str],
    environ: Mapping[str, str],
    program: str,
    file: Path = SETTINGS_FILE,
) -> Plan:
    """Decide what to do; ``file`` has the settings of the service that is there already."""
    problems: list[str] = []
    options = _OPTIONS if verb == "install" else ()
    strangers = {
        option.flag: f"does not belong to {verb}"
        for option in (*NODE_OPTIONS, *VERB_OPTIONS)
        if option not in options
    }
    elsewhere = strangers | _ELSEWHERE if verb == "install" else strangers
    flags = read_flags(arguments, options, SWITCHES, problems, elsewhere)
    if flags.switches & {"--help", "-h"}:
        return Show(of_offline_verb(verb, program))
    problems += [
        f"{value_types.printable(word, 60)}: {verb} takes no such word"
        for word in flags.positionals[1:]
    ]
    hint = f"Try: {program} {verb} --help"
    if verb == "uninstall":
        return Mistakes(tuple(problems), hint) if problems else RunUninstall()
    if not (flags.options.keys() & {"config"} or environ.get("ANCHOR_CONFIG")) and file.exists():
        flags.options["config"] = Given(file, f"--config {file}")
    sources = merged(flags, environ, _OPTIONS, problems, flags.options.keys())
    sources.given.setdefault("dir", Given(DATA, f"--dir {DATA}"))
    node = plan_node(sources, (*unknown_variables(environ), *sources.doubts()))
    if problems:
        return Mistakes(tuple(problems), hint, node.warnings)
    changes = _said_now(arguments, environ, sources) | _whole_paths(sources)
    if "log-format" not in sources.given:
        changes["log-format"] = "text"  # journalctl shows it to people
    changes.pop("replace", None)  # it is for one start, and must not be there at the next
    folder = sources.get("secure")
    if folder is not None:
        changes["secure"] = str(CERTIFICATES)
    return RunInstall(node.settings, sources.get("config"), changes, folder, node.warnings)


def _said_now(
    arguments: Sequence[str], environ: Mapping[str, str], sources: Sources
) -> dict[str, Setting]:
    """Give what flags and variables say, as it stands in a file: in the words it was said in."""
    in_words = [replace(option, parse=str, doubt=value_types.no_doubt) for option in _OPTIONS]
    said = read_environment(environ, in_words, [])
    said |= read_flags(arguments, in_words, SWITCHES, []).options
    return {
        option.name: _setting(option, str(said[option.name].value), sources.get(option.name))
        for option in _OPTIONS
        if option.name in said and option.name != "config"
    }


def _setting(option: Option, text: str, value: object) -> Setting:
    if option.is_switch:
        return bool(value)
    if option.accepts == "list":
        return [part.strip() for part in text.split(",") if part.strip()]
    return int(text) if option.accepts == "number" and text.isdecimal() else text


def _whole_paths(sources: Sources) -> dict[str, Setting]:
    """Give the paths that mean nothing to a service, which is started elsewhere, and the data's."""
    return {
        name: str(given.value.absolute())
        for name, given in sources.given.items()
        if isinstance(given.value, Path) and name not in {"config", "secure"}
    }
