"""Rewrites a command line that uses the spellings of etcdctl or Consul.

Only words that would otherwise be errors are rewritten, so an alias never changes the meaning of a
valid command line.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from anchor.cli.config.aliases import (
    COMMAND_ALIASES,
    COMMAND_HINTS,
    CONSISTENCY_ALIASES,
    FLAG_ALIASES,
    FLAG_HINTS,
    FORMAT_FLAGS,
    TABLE_COMMANDS,
    FlagAlias,
)
from anchor.cli.config.subcommands import SUBCOMMANDS
from anchor.cli.syntax import value_flags

if TYPE_CHECKING:
    from collections.abc import Container, Sequence

_WITH_FLAG_ALIASES = {*SUBCOMMANDS, "snapshot save", "snapshot info", "snapshot restore"}


class SpellingError(Exception):
    """Another program's command or flag has no equivalent. The message says what to use."""


class _Argument(NamedTuple):
    """A positional argument, or a flag together with its value."""

    words: tuple[str, ...]
    is_flag: bool


def translate(arguments: Sequence[str]) -> list[str]:
    """Return the arguments in anchor's spelling. Raises SpellingError."""
    end = arguments.index("--") if "--" in arguments else len(arguments)
    grouped, rest = _group(arguments[:end]), list(arguments[end:])
    positionals = [each.words[0] for each in grouped if not each.is_flag]
    if positionals == ["version"]:
        return ["--version"]
    if positionals == ["witness"]:
        return translate([*arguments[:end], "status", *rest])
    if positionals[:1] == ["help"] and (alias := _match(positionals[1:], COMMAND_ALIASES)):
        return ["help", *COMMAND_ALIASES[alias].split()]
    typed = _match(positionals, {*COMMAND_ALIASES, *COMMAND_HINTS, *_WITH_FLAG_ALIASES})
    if not typed:
        return list(arguments)
    command = COMMAND_ALIASES.get(typed, typed)
    if command not in _WITH_FLAG_ALIASES:
        raise SpellingError(f"{typed}: unknown subcommand; {COMMAND_HINTS[typed]}")
    for word in typed.split():
        grouped.remove(_Argument((word,), is_flag=False))
    translated = [_translate_flag(each, command) if each.is_flag else each for each in grouped]
    words = [word for each in translated for word in each.words]
    if "--prefix" in words and _Argument(("--print-value-only",), is_flag=True) in grouped:
        raise SpellingError(f"--print-value-only: {FLAG_HINTS['--print-value-only']}")
    if typed.startswith("kv "):
        flags = [word for each in translated if each.is_flag for word in each.words]
        return [command, *_consul_arguments(command, flags, positionals[2:] + rest[1:])]
    return [*command.split(), *words, *rest]


def _group(arguments: Sequence[str]) -> list[_Argument]:
    with_value = value_flags() | {
        name for name, alias in FLAG_ALIASES.items() if not alias.is_switch
    }
    with_value |= set(FORMAT_FLAGS)  # they often precede the subcommand
    grouped: list[_Argument] = []
    for argument in arguments:
        last = grouped[-1].words if grouped else ()
        if len(last) == 1 and last[0] in with_value and not argument.startswith("--"):
            grouped[-1] = _Argument((*last, argument), is_flag=True)
        else:
            grouped.append(_Argument((argument,), argument.startswith("-") and argument != "-"))
    return grouped


def _match(positionals: Sequence[str], names: Container[str]) -> str:
    """Return the longest of the names that the positional arguments start with, or ""."""
    for count in (3, 2, 1):
        name = " ".join(positionals[:count])
        if name in names and name.split() == positionals[:count]:
            return name
    return ""


def _translate_flag(argument: _Argument, command: str) -> _Argument:
    name, equals, attached = argument.words[0].partition("=")
    value = [attached] if equals else list(argument.words[1:])
    if name == "--consistency" and value and value[0] in CONSISTENCY_ALIASES:
        return _Argument((name, CONSISTENCY_ALIASES[value[0]]), is_flag=True)
    if name in FORMAT_FLAGS and value == ["table"] and command in TABLE_COMMANDS:
        return _Argument((), is_flag=True)
    own, alias = SUBCOMMANDS.get(command), FLAG_ALIASES.get(name)
    if own and name in own.switches and attached in {"true", "false"}:
        alias = FlagAlias(name, is_switch=True)
    elif own and name in {*own.switches, *(option.flag for option in own.options)}:
        return argument
    if alias is None or (alias.commands and command not in alias.commands):
        if name in FLAG_HINTS:
            raise SpellingError(f"{name}: unknown flag; {FLAG_HINTS[name]}")
        return argument
    return _apply_alias(alias, name, value)


def _apply_alias(alias: FlagAlias, name: str, value: list[str]) -> _Argument:
    if not alias.is_switch:
        return _Argument(("=".join((alias.flag, *value)),), is_flag=True)
    if value not in ([], ["true"], ["false"]):
        raise SpellingError(f"{name}: must be true or false, not {value[0]}")
    return _Argument((alias.flag,) if alias.flag and value != ["false"] else (), is_flag=True)


def _consul_arguments(command: str, flags: list[str], operands: list[str]) -> list[str]:
    """Apply the meaning that the operands of ``consul kv`` have."""
    match command, operands:
        case "export", [prefix]:  # not a file
            flags = [flag for flag in flags if flag != "--prefix"]
            return [*flags, f"--prefix={prefix}"] if prefix else flags
        case "import", [source] if source.lstrip().startswith("["):
            raise SpellingError("kv import: pass the JSON as @FILE, or on standard input with '-'")
        case "import", [source]:
            operands = [source.removeprefix("@")]
        case "put", [_, value] if value.startswith("@"):
            raise SpellingError(
                f"kv put: to store a file, use 'put KEY < {value[1:]}'; "
                "to store a value that starts with '@', use 'put KEY VALUE'"
            )
        case "put", [key]:  # not standard input
            operands = [key, ""]
        case "get", [] if "--prefix" in flags:
            operands = [""]
    return [*flags, "--", *operands]
