"""Parses ``install`` and ``uninstall``.

``install`` accepts node options and stores them in the service's configuration file. Options that
are omitted keep their values from that file, or from the file named by ``--config``.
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
    "--cluster": "is for local testing; a service runs one node",
    "--tui": "a service has no terminal; use the dashboard subcommand",
}
_OPTIONS = tuple(option for option in NODE_OPTIONS if option.flag not in _ELSEWHERE)


def plan_for(
    verb: str,
    arguments: Sequence[str],
    environ: Mapping[str, str],
    program: str,
    file: Path = SETTINGS_FILE,
) -> Plan:
    """Return the plan. ``file`` is the configuration of an already installed service, if any."""
    problems: list[str] = []
    options = _OPTIONS if verb == "install" else ()
    strangers = {
        option.flag: f"does not apply to {verb}"
        for option in (*NODE_OPTIONS, *VERB_OPTIONS)
        if option not in options
    }
    elsewhere = strangers | _ELSEWHERE if verb == "install" else strangers
    flags = read_flags(arguments, options, SWITCHES, problems, elsewhere)
    if flags.switches & {"--help", "-h"}:
        return Show(of_offline_verb(verb, program))
    problems += [
        f"{value_types.printable(word, 60)}: unexpected argument for {verb}"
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
        changes["log-format"] = "text"  # people read it with journalctl
    changes.pop("replace", None)  # applies to one start only
    folder = sources.get("secure")
    if folder is not None:
        changes["secure"] = str(CERTIFICATES)
    return RunInstall(node.settings, sources.get("config"), changes, folder, node.warnings)


def _said_now(
    arguments: Sequence[str], environ: Mapping[str, str], sources: Sources
) -> dict[str, Setting]:
    """Return the flags and variables as TOML values, keeping the user's spelling (``1.5s``)."""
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
    """Return the path options as absolute paths; the service has another working directory."""
    return {
        name: str(given.value.absolute())
        for name, given in sources.given.items()
        if isinstance(given.value, Path) and name not in {"config", "secure"}
    }
