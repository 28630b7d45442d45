"""Reads option values from flags, environment variables and the TOML file.

The readers do not stop at an error, so that the user sees all errors at once. Each returns
:class:`OptionValue` objects and appends to ``problems`` one line per error, naming the flag,
variable or key. Flags are read first, then the environment, then the file. A reader skips the
options in ``decided``, so an invalid value that is overridden causes no error.

This module runs before gevent's monkey-patching, so it must not use sockets, threads or logging.
"""

from __future__ import annotations

import re
from types import MappingProxyType
from typing import TYPE_CHECKING, NamedTuple

from anchor.cli.options.etcd_flags import etcd_hint
from anchor.cli.options.options import (
    DASHBOARD_OPTIONS,
    INSECURE_VARIABLE,
    INTERNAL_VARIABLES,
    NODE_OPTIONS,
    SUBCOMMAND_OPTIONS,
)
from anchor.cli.options.value_types import without_secrets
from anchor.conventions.files import KEEP_BYTES, read_text
from anchor.conventions.text import printable
from anchor.system import failpoints

if TYPE_CHECKING:
    from collections.abc import Container, Iterable, Mapping, Sequence
    from pathlib import Path

    from anchor.cli.options.options import Option

GLOBAL_SWITCHES = ("--help", "-h", "--version")


class OptionValue(NamedTuple):
    """A parsed value. ``label`` names its source in messages, such as ``--port 7001``.

    ``value`` is None if the text was invalid, which has already been reported. ``warning`` is shown
    if the value takes effect.
    """

    value: object
    label: str
    warning: str = ""


class Flags(NamedTuple):
    """A parsed command line. Switches are flags without a value."""

    options: dict[str, OptionValue]
    switches: frozenset[str]
    positionals: tuple[str, ...]
    unknown: tuple[str, ...] = ()

    @property
    def has_help(self) -> bool:
        """Whether the help text was requested."""
        return bool(self.switches & {"--help", "-h"})


def read_flags(
    arguments: Sequence[str],
    options: Iterable[Option],
    switches: Iterable[Option],
    problems: list[str],
    misplaced: Mapping[str, str] = MappingProxyType({}),
) -> Flags:
    """Parse a command line. Only list options may be repeated with different values.

    ``misplaced`` maps flags that belong to another subcommand to their error message.
    """
    table = {option.flag: option for option in options}
    all_switches = frozenset((*GLOBAL_SWITCHES, *(switch.flag for switch in switches)))
    classified = _classify_arguments(arguments, table, all_switches)
    problems += [
        f"{printable(name, 60)}: {misplaced.get(name) or _flag_error(name, classified.known)}"
        for name in classified.unknown
    ]
    values: dict[str, OptionValue] = {}
    for flag, texts in classified.texts.items():
        option = table[flag]
        if not texts:
            problems.append(f"{flag}: requires a value: {flag} {option.metavar}")
            values[option.name] = OptionValue(None, flag)
            continue
        if option.accepts == "repeated":
            parsed = []
            for text in texts:
                _parse_into(values, option, text, f"{flag} {_quoted(text)}", problems)
                parsed.append(values[option.name].value)
            values[option.name] = OptionValue(None if None in parsed else tuple(parsed), flag)
            continue
        if len(set(texts)) > 1 and option.accepts != "list":
            problems.append(f"{flag}: specified {len(texts)} times; specify it once")
        text = ",".join(texts) if option.accepts == "list" else texts[-1]
        _parse_into(values, option, text, f"{flag} {_quoted(text)}", problems)
    unknown = tuple(name for name in classified.unknown if name not in misplaced)
    return Flags(values, frozenset(classified.switches), tuple(classified.positionals), unknown)


def _flag_error(name: str, known: Sequence[str]) -> str:
    if name in known:
        return "takes no value"
    configures_node = "--advertise" in known
    if configures_node and (hint := etcd_hint(name)):
        return f"is a flag of etcd; {hint}"
    return f"unknown flag{did_you_mean(name, known)}"


class _Arguments:
    """The arguments by kind. ``texts`` maps each flag to its unparsed values."""

    def __init__(self, known: list[str]) -> None:
        self.known = known
        self.texts: dict[str, list[str]] = {}
        self.switches: set[str] = set()
        self.unknown: list[str] = []
        self.positionals: list[str] = []


def _classify_arguments(
    arguments: Sequence[str], table: Mapping[str, Option], switches: frozenset[str]
) -> _Arguments:
    classified = _Arguments([*table, *switches])
    long_flags = {option.short: flag for flag, option in table.items() if option.short}
    rest = list(arguments)
    while rest:
        argument = rest.pop(0)
        name, equals, text = argument.partition("=")
        name = long_flags.get(name, name)
        next_is_value = bool(rest) and not rest[0].startswith("--")
        if argument == "--":
            classified.positionals += rest
            break
        if argument in switches:
            classified.switches.add(argument)
        elif name in table:
            texts = classified.texts.setdefault(name, [])
            if equals:
                texts.append(text)
            elif table[name].is_switch:
                texts.append("yes")
            elif next_is_value:
                texts.append(rest.pop(0))
        elif argument.startswith("-") and argument != "-":
            classified.unknown.append(name)
            if not equals and next_is_value:
                rest.pop(0)  # probably the unknown flag's value; avoid a second error
        else:
            classified.positionals.append(argument)
    return classified


def read_environment(
    environ: Mapping[str, str],
    options: Iterable[Option],
    problems: list[str],
    decided: Container[str] = (),
) -> dict[str, OptionValue]:
    """Read the ``ANCHOR_*`` variables. An empty variable counts as unset."""
    values: dict[str, OptionValue] = {}
    for option in options:
        text = environ.get(option.variable, "")
        is_set = _strip_quotes(option, text) and not _is_service_link(option.variable, text)
        if is_set and option.name not in decided:
            label = f"{option.variable}={printable(without_secrets(text), 80)}"
            _parse_into(values, option, text, label, problems)
    return values


# For a Service named "anchor" or "anchor-http", Kubernetes injects variables like these into every
# container, as Docker does for links: ANCHOR_SERVICE_HOST=10.0.0.1,
# ANCHOR_PORT=tcp://10.0.0.1:8001, ANCHOR_HTTP_PORT_8001_TCP_ADDR=10.0.0.1. They are not options.
_LINK_NAME = (
    r"ANCHOR_(\w+_)?(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT_[0-9]+_(TCP|UDP|SCTP)(_[A-Z]+)?)"
)
_LINK_VALUE = r"(tcp|udp|sctp)://"


def _is_service_link(name: str, text: str) -> bool:
    return bool(
        re.fullmatch(_LINK_NAME, name) or (name.endswith("_PORT") and re.match(_LINK_VALUE, text))
    )


def unknown_variables(environ: Mapping[str, str]) -> list[str]:
    """Return warnings about unknown, possibly misspelled ``ANCHOR_*`` variables."""
    options = (*NODE_OPTIONS, *SUBCOMMAND_OPTIONS, *DASHBOARD_OPTIONS)
    known = [option.variable for option in options]
    recognized = {*known, *INTERNAL_VARIABLES, failpoints.VARIABLE}
    warnings = [
        f"{printable(name, 60)}: unknown variable, ignored{did_you_mean(name, known)}"
        for name, text in sorted(environ.items())
        if name.startswith("ANCHOR_") and not (name in recognized or _is_service_link(name, text))
    ]
    if (warning := failpoints.ignored_warning(environ)) is not None:
        warnings.append(warning)
    return warnings


def read_file(
    path: Path, options: Iterable[Option], problems: list[str], decided: Container[str] = ()
) -> dict[str, OptionValue] | None:
    """Read the options in a TOML file; return None if it cannot be read or parsed."""
    table = load_table(path, f"--config {printable(str(path), 255)}", problems)
    return None if table is None else read_table(path, table, options, problems, decided)


def load_table(path: Path, label: str, problems: list[str]) -> dict[str, object] | None:
    """Parse a TOML file, or report under ``label`` why that fails and return None."""
    import tomllib  # noqa: PLC0415 - rarely needed; keeps start-up fast

    try:
        text = read_text(path, KEEP_BYTES)
    except OSError as error:
        problems.append(f"{label}: cannot read the file: {error.strerror or error}")
        return None
    try:
        return tomllib.loads(text)
    except (ValueError, RecursionError) as error:
        from anchor.cli.options.toml_hints import toml_hint  # noqa: PLC0415 - only needed on errors

        reason = str(error).replace("Cannot overwrite a value", "duplicate key")
        hint = toml_hint(text, reason)
        message = printable(reason, 200) + (f"; {printable(hint, 200)}" if hint else "")
        problems.append(f"{label}: invalid TOML: {message}")
        return None


def setting_name(key: str) -> str:
    """Return the option's name for a file's key, which may be spelled as a flag or a variable."""
    return key.lower().replace("_", "-").removeprefix("anchor-")


def read_table(
    path: Path,
    table: Mapping[str, object],
    options: Iterable[Option],
    problems: list[str],
    decided: Container[str] = (),
) -> dict[str, OptionValue]:
    """Read the options in a parsed file. An empty string or list counts as unset."""
    shown = printable(str(path), 255)
    known = {option.name: option for option in options if option.name != "config"}
    values: dict[str, OptionValue] = {}
    for key, value in table.items():
        name = setting_name(key)
        option = known.get(name)
        location = f"{shown}: {printable(key, 60)}"
        if option is None:
            problems.append(f"{location}: {_unknown_setting_error(name, value, known)}")
        elif name in decided:
            continue
        elif option.variable == INSECURE_VARIABLE:  # a file is copied to hosts that should have TLS
            problems.append(f"{location}: cannot be set in a file; set {INSECURE_VARIABLE}=1")
        elif (text := _toml_text(option, value)) is None:
            problems.append(f"{location}: must be {_TOML_TYPES[option.accepts]}")
        elif text:
            previous = values.get(name)
            _parse_into(values, option, text, f"{location} = {_quoted(text)}", problems)
            if previous is not None and previous.value != values[name].value:
                problems.append(f"{location}: set twice with different values; set it once")
    return values


def _unknown_setting_error(name: str, value: object, known: Mapping[str, Option]) -> str:
    if isinstance(value, dict):
        return "unknown setting; put settings at the top level, not in a [section]"
    if hint := etcd_hint(name):
        return f"is a setting of etcd; {hint}"
    return f"unknown setting{did_you_mean(name, list(known))}"


_TOML_TYPES = {
    "text": "a string",
    "number": "a number or a string",
    "list": "a list of strings or a string",
    "switch": "true or false",
}


def _toml_text(option: Option, value: object) -> str | None:
    """Convert a TOML value to its command-line form; return None if it has the wrong type."""
    if isinstance(value, str):
        return value
    if option.accepts == "number" and isinstance(value, int | float) and value is not True:
        return None if value is False else str(value)
    if option.is_switch:
        return {True: "yes", False: "no"}.get(value) if isinstance(value, bool) else None
    if option.accepts == "list" and isinstance(value, list):
        return ",".join(value) if all(isinstance(item, str) for item in value) else None
    return None


def _parse_into(
    values: dict[str, OptionValue], option: Option, text: str, label: str, problems: list[str]
) -> None:
    text = _strip_quotes(option, text)
    try:
        values[option.name] = OptionValue(option.parse(text), label, option.warning_for(text))
    except ValueError as error:
        problems.append(f"{label}: {error}")
        values[option.name] = OptionValue(None, label)


def _strip_quotes(option: Option, text: str) -> str:
    """Strip surrounding whitespace and quotes from a value.

    ``docker --env-file`` keeps shell quotes and Windows line endings. ``--dir`` is not stripped,
    because data may already exist at the literal path, nor are the free text of ``--message``,
    the start of a key in ``--prefix`` and the shell command in ``--check``.
    """
    if option.name in {"dir", "message", "prefix", "check"}:
        return text
    text = text.strip()
    return text[1:-1] if len(text) > 1 and text[0] == text[-1] and text[0] in "\"'" else text


def _quoted(text: str) -> str:
    """Format a value for a message, quoting it if it is empty or contains a space."""
    shown = printable(without_secrets(text), 80)
    return f"'{shown}'" if not shown or " " in shown else shown


def did_you_mean(word: str, known: Sequence[str]) -> str:
    """Return a suggestion to append to an error about a misspelled word, if any."""
    from difflib import get_close_matches  # noqa: PLC0415 - only needed on errors

    typed = _stem(word)
    names = {_stem(name): name for name in known if _starts_alike(typed, _stem(name))}
    candidates = (
        [name for name in names if _is_slip(typed, name)]
        or get_close_matches(typed, names, cutoff=0.8)
        or [name for name in names if _is_abbreviation(*sorted((typed, name), key=len))]
    )
    best = get_close_matches(typed, candidates, n=1, cutoff=0)
    return f"; did you mean {names[best[0]]}?" if best and word not in known else ""


def _stem(name: str) -> str:
    """Remove the prefix of a flag or variable, which would make any two look similar."""
    return name.lstrip("-").removeprefix("ANCHOR_").lower()


def _starts_alike(typed: str, name: str) -> bool:
    """Rule out rhymes and opposites, such as "stop" for "top" and "insecure" for "secure"."""
    is_swapped = typed[:2] == name[:2][::-1]
    lacks_start = typed == name[1:] or name.endswith(f"/{typed}")
    return typed[:1] == name[:1] or is_swapped or lacks_start


def _is_slip(typed: str, name: str) -> bool:
    """Return whether one letter is wrong or two are swapped, which scores low in a short name."""
    if len(typed) != len(name):
        return False
    wrong = sum(ours != theirs for ours, theirs in zip(typed, name, strict=True))
    if sorted(typed) == sorted(name):
        return wrong <= 2
    return wrong == 1 and len(name) > 2


def _is_abbreviation(short: str, long: str) -> bool:
    return len(short) > 2 and long.startswith(short)
