"""Every command with its flags, collected from the option tables, for completion and aliases."""

from __future__ import annotations

import re
from dataclasses import dataclass
from functools import cache
from typing import TYPE_CHECKING

from anchor.cli import manual
from anchor.cli.config import options as tables
from anchor.cli.config.subcommands import (
    DASHBOARD,
    OFFLINE_SUBCOMMANDS,
    SHELLS,
    SUBCOMMANDS,
    WITH_CONSISTENCY,
    WITH_JSON,
)
from anchor.cli.config.value_types import OneOf
from anchor.cli.help import switch_help

if TYPE_CHECKING:
    from collections.abc import Iterable

    from anchor.cli.config.options import Option

_PATH = re.compile(r"\b(FILE|DIR|PATH)\b")


@dataclass(frozen=True, slots=True)
class Flag:
    """A flag. If it takes a value, that may be one of ``choices`` or a path."""

    name: str
    summary: str
    takes_value: bool = False
    choices: tuple[str, ...] = ()
    takes_path: bool = False
    short: str = ""


@dataclass(frozen=True, slots=True)
class Command:
    """A command. Its operands may be one of ``choices`` or paths."""

    summary: str
    flags: tuple[Flag, ...]
    choices: tuple[str, ...] = ()
    takes_path: bool = False


@cache
def value_flags() -> frozenset[str]:
    """Return the flags that take a value in every command that has them."""
    flags = [flag for command in commands().values() for flag in command.flags]
    switches = {flag.name for flag in flags if not flag.takes_value}
    return frozenset(name for flag in flags for name in (flag.name, flag.short) if name) - switches


def help_topics() -> tuple[str, ...]:
    """Return the words that may follow ``help``."""
    names = (name.split()[0] for name in (*SUBCOMMANDS, "dashboard", *OFFLINE_SUBCOMMANDS))
    return tuple(dict.fromkeys((*manual.pages(), *names)))


def commands() -> dict[str, Command]:
    """Return the commands by name. The name "" stands for a node, which has no subcommand."""
    node, config = tables.NODE_OPTIONS, tables.NODE_CONFIG_OPTION
    dashboard = (*tables.CLIENT_OPTIONS, config, *tables.DASHBOARD_OPTIONS)
    found = {
        "": Command("", _flags((*node, *tables.DASHBOARD_OPTIONS), "--version")),
        **{name: _client_command(name) for name in SUBCOMMANDS},
        "dashboard": Command(DASHBOARD.summary, _flags(dashboard)),
        **{name: Command(each.summary, _flags(())) for name, each in OFFLINE_SUBCOMMANDS.items()},
        "help": Command("show the manual", ()),
    }
    restore = (*_without(node, "cluster", *tables.JOIN_OPTIONS), *tables.RESTORE_OPTIONS)
    own_flags = {
        "recover": _flags(
            (*tables.RECOVER_NODE_OPTIONS, *tables.RECOVER_OPTIONS),
            "--json",
            *tables.RECOVER_SWITCHES,
        ),
        "install": _flags(_without(node, "cluster", "tui")),
    }
    found |= {name: Command(found[name].summary, flags) for name, flags in own_flags.items()}
    found["completion"] = Command(found["completion"].summary, _flags(()), SHELLS)
    with_path = {
        "snapshot save": ("save a backup", _flags((*tables.SUBCOMMAND_OPTIONS, config))),
        "snapshot info": (
            "describe a backup",
            _flags(tables.INFO_OPTIONS, "--json", tables.SKIP_HASH_SWITCH),
        ),
        "snapshot restore": ("restore a backup", _flags(restore, tables.SKIP_HASH_SWITCH)),
        "secure new": ("create a CA", _flags(_without(tables.SECURE_OPTIONS, "user"))),
        "secure add": ("issue more certificates", _flags(tables.SECURE_OPTIONS)),
        "secure renew": ("reissue all certificates", _flags(())),
        "secure admin": ("replace the administrator token", _flags(())),
    }
    return found | {name: Command(*each, takes_path=True) for name, each in with_path.items()}


def _client_command(name: str) -> Command:
    subcommand = SUBCOMMANDS[name]
    common = _without(tables.SUBCOMMAND_OPTIONS, "" if name in WITH_CONSISTENCY else "consistency")
    options = (*subcommand.options, *common, tables.NODE_CONFIG_OPTION)
    switches = (*subcommand.switches, *(["--json"] if name in WITH_JSON else []))
    takes_path = bool(_PATH.search(subcommand.synopsis))
    return Command(subcommand.summary, _flags(options, *switches), takes_path=takes_path)


def _without(options: Iterable[Option], *names: str) -> list[Option]:
    return [option for option in options if option.name not in names]


def _flags(options: Iterable[Option], *switches: str) -> tuple[Flag, ...]:
    return (
        *(
            Flag(
                option.flag,
                option.help,
                takes_value=not option.is_switch,
                choices=option.parse.choices if isinstance(option.parse, OneOf) else (),
                takes_path=bool(_PATH.fullmatch(option.metavar)),
                short=option.short,
            )
            for option in options
        ),
        *(Flag(switch, switch_help(switch)) for switch in (*switches, "--help")),
    )
