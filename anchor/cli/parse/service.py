"""Parses ``install`` and ``uninstall``.

``install`` accepts node options and stores them in the service's configuration file. Options that
are omitted keep their values from that file, or from the file named by ``--config``.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.cli.config import value_types
from anchor.cli.config.loader import OptionValue, read_environment, read_flags, unknown_variables
from anchor.cli.config.options import NODE_OPTIONS, SUBCOMMAND_OPTIONS, Option
from anchor.cli.help import offline_help
from anchor.cli.parse.actions import Plan, RunInstall, RunUninstall, Show, UsageErrors
from anchor.cli.parse.node import plan_node
from anchor.cli.parse.sources import GLOBAL_SWITCHES, Sources, merge_sources

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from anchor.cli.parse.actions import Setting

SETTINGS_FILE = Path("/etc/anchor/anchor.toml")
CERTIFICATE_DIRECTORY = Path("/etc/anchor/secure")
DATA_DIRECTORY = Path("/var/lib/anchor/data")

_UNSUPPORTED_FLAGS = {
    "--cluster": "is for local testing; a service runs one node",
    "--tui": "a service has no terminal; use the dashboard subcommand",
}
_OPTIONS = tuple(option for option in NODE_OPTIONS if option.flag not in _UNSUPPORTED_FLAGS)


def parse(
    subcommand: str,
    arguments: Sequence[str],
    environ: Mapping[str, str],
    program: str,
    file: Path = SETTINGS_FILE,
) -> Plan:
    """Return the plan. ``file`` is the configuration of an already installed service, if any."""
    problems: list[str] = []
    options = _OPTIONS if subcommand == "install" else ()
    other_flags = {
        option.flag: f"does not apply to {subcommand}"
        for option in (*NODE_OPTIONS, *SUBCOMMAND_OPTIONS)
        if option not in options
    }
    misplaced = other_flags | _UNSUPPORTED_FLAGS if subcommand == "install" else other_flags
    flags = read_flags(arguments, options, GLOBAL_SWITCHES, problems, misplaced)
    if flags.switches & {"--help", "-h"}:
        return Show(offline_help(subcommand, program))
    problems += [
        f"{value_types.printable(argument, 60)}: unexpected argument for {subcommand}"
        for argument in flags.positionals[1:]
    ]
    hint = f"Try: {program} {subcommand} --help"
    if subcommand == "uninstall":
        return UsageErrors(tuple(problems), hint) if problems else RunUninstall()
    if not (flags.options.keys() & {"config"} or environ.get("ANCHOR_CONFIG")) and file.exists():
        flags.options["config"] = OptionValue(file, f"--config {file}")
    sources = merge_sources(flags, environ, _OPTIONS, problems, flags.options.keys())
    sources.given.setdefault("dir", OptionValue(DATA_DIRECTORY, f"--dir {DATA_DIRECTORY}"))
    node = plan_node(sources, (*unknown_variables(environ), *sources.warnings()))
    if problems:
        return UsageErrors(tuple(problems), hint, node.warnings)
    changes = _explicit_settings(arguments, environ, sources) | _absolute_paths(sources)
    if "log-format" not in sources.given:
        changes["log-format"] = "text"  # people read it with journalctl
    changes.pop("replace", None)  # applies to one start only
    if node.settings.witness:
        changes["witness"] = node.settings.witness  # with an absolute path
    secure = sources.get("secure")
    if secure is not None:
        changes["secure"] = str(CERTIFICATE_DIRECTORY)
    return RunInstall(node.settings, sources.get("config"), changes, secure, node.warnings)


def _explicit_settings(
    arguments: Sequence[str], environ: Mapping[str, str], sources: Sources
) -> dict[str, Setting]:
    """Return the flags and variables as TOML values, keeping the user's spelling (``1.5s``)."""
    unparsed = [
        replace(option, parse=str, warning_for=value_types.no_warning) for option in _OPTIONS
    ]
    explicit = read_environment(environ, unparsed, [])
    explicit |= read_flags(arguments, unparsed, GLOBAL_SWITCHES, []).options
    return {
        option.name: _toml_value(option, str(explicit[option.name].value), sources.get(option.name))
        for option in _OPTIONS
        if option.name in explicit and option.name != "config"
    }


def _toml_value(option: Option, text: str, value: object) -> Setting:
    if option.is_switch:
        return bool(value)
    if option.accepts == "list":
        return [part.strip() for part in text.split(",") if part.strip()]
    return int(text) if option.accepts == "number" and text.isdecimal() else text


def _absolute_paths(sources: Sources) -> dict[str, Setting]:
    """Return the path options as absolute paths; the service has another working directory."""
    return {
        name: str(given.value.absolute())
        for name, given in sources.given.items()
        if isinstance(given.value, Path) and name not in {"config", "secure"}
    }
