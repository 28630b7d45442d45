"""Reads option values from flags, environment variables and the TOML file.

The readers do not stop at an error, so that the user sees all errors at once. Each returns
:class:`OptionValue` objects and appends to ``problems`` one line per error, naming the flag,
variable or key. Flags are read first, then the environment, then the file. A reader skips the
options in ``decided``, so an invalid value that is overridden causes no error.

This module runs before gevent's monkey-patching, so it must not use sockets, threads or logging.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import TYPE_CHECKING

from anchor.cli.config.options import (
    DASHBOARD_OPTIONS,
    LOCK_TOKEN,
    NODE_OPTIONS,
    SUPERVISED_VARIABLE,
    TOKEN,
    VERB_OPTIONS,
    WATCH_VARIABLES,
)
from anchor.cli.config.value_types import printable
from anchor.frozen import frozen
from anchor.system import failpoints

if TYPE_CHECKING:
    from collections.abc import Container, Iterable, Mapping, Sequence
    from pathlib import Path

    from anchor.cli.config.options import Option


@frozen
class Given:
    """A parsed value. ``label`` names its source in messages, such as ``--port 7001``.

    ``value`` is None if the text was invalid, which has already been reported. ``warning`` is shown
    if the value takes effect.
    """

    value: object
    label: str
    doubt: str = ""


@frozen
class Flags:
    """A parsed command line. Switches are flags without a value."""

    options: dict[str, Given]
    switches: frozenset[str]
    positionals: tuple[str, ...]
    unknown: tuple[str, ...] = ()


def read_flags(
    arguments: Sequence[str],
    options: Iterable[Option],
    switches: Iterable[str],
    problems: list[str],
    elsewhere: Mapping[str, str] = MappingProxyType({}),
) -> Flags:
    """Parse a command line. Only list options may be repeated with different values.

    ``misplaced`` maps flags that belong to another subcommand to their error message.
    """
    table = {option.flag: option for option in options}
    words = _sort_words(arguments, table, frozenset(switches))
    problems += [
        f"{name}: {elsewhere[name]}"
        if name in elsewhere
        else f"{printable(name, 60)}: unknown flag{_did_you_mean(name, words.known)}"
        for name in words.unknown
    ]
    given: dict[str, Given] = {}
    for flag, texts in words.texts.items():
        option = table[flag]
        if not texts:
            problems.append(f"{flag}: requires a value: {flag} {option.metavar}")
            given[option.name] = Given(None, flag)
            continue
        if len(set(texts)) > 1 and option.accepts != "list":
            problems.append(f"{flag}: specified {len(texts)} times; specify it once")
        text = ",".join(texts) if option.accepts == "list" else texts[-1]
        _accept(given, option, text, f"{flag} {_quoted(text)}", problems)
    unknown = tuple(name for name in words.unknown if name not in elsewhere)
    return Flags(given, frozenset(words.switches), tuple(words.positionals), unknown)


@dataclass(slots=True)
class _Words:
    """The arguments by kind. ``texts`` maps each flag to its unparsed values."""

    known: list[str]
    texts: dict[str, list[str]] = field(default_factory=dict)
    switches: set[str] = field(default_factory=set)
    unknown: list[str] = field(default_factory=list)
    positionals: list[str] = field(default_factory=list)


def _sort_words(
    arguments: Sequence[str], table: Mapping[str, Option], switches: frozenset[str]
) -> _Words:
    words = _Words([*table, *switches])
    rest = list(arguments)
    while rest:
        argument = rest.pop(0)
        name, equals, text = argument.partition("=")
        next_is_text = bool(rest) and not rest[0].startswith("--")
        if argument == "--":
            words.positionals += rest
            break
        if argument in switches:
            words.switches.add(argument)
        elif name in table:
            texts = words.texts.setdefault(name, [])
            if equals:
                texts.append(text)
            elif table[name].is_switch:
                texts.append("yes")
            elif next_is_text:
                texts.append(rest.pop(0))
        elif argument.startswith("-") and argument != "-":
            words.unknown.append(name)
            if not equals and next_is_text:
                rest.pop(0)  # probably the unknown flag's value; avoid a second error
        else:
            words.positionals.append(argument)
    return words


def read_environment(
    environ: Mapping[str, str],
    options: Iterable[Option],
    problems: list[str],
    decided: Container[str] = (),
) -> dict[str, Given]:
    """Read the ``ANCHOR_*`` variables. An empty variable counts as unset."""
    given: dict[str, Given] = {}
    for option in options:
        text = environ.get(option.variable, "")
        if option.name in decided or not _bare(option, text) or _is_link(option.variable, text):
            continue
        label = f"{option.variable}={printable(text, 80)}"
        _accept(given, option, text, label, problems)
    return given


# For a Service named "anchor" or "anchor-http", Kubernetes injects variables like these into every
# container, as Docker does for links: ANCHOR_SERVICE_HOST=10.0.0.1,
# ANCHOR_PORT=tcp://10.0.0.1:8001, ANCHOR_HTTP_PORT_8001_TCP_ADDR=10.0.0.1. They are not options.
_LINK_NAME = re.compile(
    r"ANCHOR_(\w+_)?(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT_[0-9]+_(TCP|UDP|SCTP)(_[A-Z]+)?)"
)
_LINK_VALUE = re.compile(r"(tcp|udp|sctp)://")


def _is_link(name: str, text: str) -> bool:
    return bool(_LINK_NAME.fullmatch(name) or (name.endswith("_PORT") and _LINK_VALUE.match(text)))


def unknown_variables(environ: Mapping[str, str]) -> list[str]:
    """Return warnings about unknown, possibly misspelled ``ANCHOR_*`` variables."""
    options = (*NODE_OPTIONS, *VERB_OPTIONS, *DASHBOARD_OPTIONS)
    known = [option.variable for option in options]
    ours = {*known, SUPERVISED_VARIABLE, *WATCH_VARIABLES, LOCK_TOKEN, TOKEN, failpoints.VARIABLE}
    warnings = [
        f"{printable(name, 60)}: unknown variable, ignored{_did_you_mean(name, known)}"
        for name, text in sorted(environ.items())
        if name.startswith("ANCHOR_") and name not in ours and not _is_link(name, text)
    ]
    if (complaint := failpoints.complaint(environ)) is not None:
        warnings.append(complaint)
    return warnings


def read_file(
    path: Path, options: Iterable[Option], problems: list[str], decided: Container[str] = ()
) -> dict[str, Given] | None:
    """Read a TOML file; return None if it cannot be read or parsed.

    Keys are flag or variable names, case-insensitive, with ``-`` or ``_``. An empty string or list
    counts as unset.
    """
    import tomllib  # noqa: PLC0415 - rarely needed; keeps start-up fast

    shown = printable(str(path), 80)
    try:
        content = path.read_bytes()
    except OSError as error:
        problems.append(f"--config {shown}: cannot read the file: {error.strerror or error}")
        return None
    try:
        # Tolerate a byte order mark, and comments in another encoding.
        table = tomllib.loads(content.decode("utf-8-sig", "surrogateescape"))
    except (ValueError, RecursionError) as error:
        from anchor.cli.config.toml_hints import cure_of  # noqa: PLC0415 - only needed on errors

        why = str(error).replace("Cannot overwrite a value", "duplicate key")
        cure = cure_of(content, why)
        said = printable(why, 200) + (f"; {printable(cure, 200)}" if cure else "")
        problems.append(f"--config {shown}: invalid TOML: {said}")
        return None
    known = {option.name: option for option in options if option.name != "config"}
    given: dict[str, Given] = {}
    for key, value in table.items():
        name = key.lower().replace("_", "-").removeprefix("anchor-")
        option = known.get(name)
        where = f"{shown}: {printable(key, 60)}"
        if option is None:
            problems.append(f"{where}: {_no_such_setting(name, value, known)}")
        elif name in decided:
            continue
        elif (text := _toml_text(option, value)) is None:
            problems.append(f"{where}: must be {_TOML_TYPES[option.accepts]}")
        elif text:
            before = given.get(name)
            _accept(given, option, text, f"{where} = {_quoted(text)}", problems)
            if before is not None and before.value != given[name].value:
                problems.append(f"{where}: set twice with different values; set it once")
    return given


def _no_such_setting(name: str, value: object, known: Mapping[str, Option]) -> str:
    if isinstance(value, dict):
        return "unknown setting; put settings at the top level, not in a [section]"
    return f"unknown setting{_did_you_mean(name, list(known))}"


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


def _accept(
    given: dict[str, Given], option: Option, text: str, label: str, problems: list[str]
) -> None:
    text = _bare(option, text)
    try:
        given[option.name] = Given(option.parse(text), label, option.doubt(text))
    except ValueError as error:
        problems.append(f"{label}: {error}")
        given[option.name] = Given(None, label)


def _bare(option: Option, text: str) -> str:
    """Strip surrounding whitespace and quotes from a value.

    ``docker --env-file`` keeps shell quotes and Windows line endings. ``--dir`` is not stripped,
    because data may already exist at the literal path.
    """
    if option.name == "dir":
        return text
    text = text.strip()
    return text[1:-1] if len(text) > 1 and text[0] == text[-1] and text[0] in "\"'" else text


def _quoted(text: str) -> str:
    """Format a value for a message, quoting it if it is empty or contains a space."""
    shown = printable(text, 80)
    return f"'{shown}'" if not shown or " " in shown else shown


def _did_you_mean(word: str, known: Sequence[str]) -> str:
    import difflib  # noqa: PLC0415 - only needed on errors

    close = difflib.get_close_matches(word, known, n=1, cutoff=0.6)
    return f"; did you mean {close[0]}?" if close else ""
