"""Rewrites a command line that uses the spellings of etcdctl or Consul.

A spelling with the same meaning as one of anchor's is an alias, and any other gets a hint. Only
words that would otherwise be errors are rewritten, so an alias never changes the meaning of a valid
command line.
"""

from __future__ import annotations

from itertools import takewhile
from typing import TYPE_CHECKING, NamedTuple

from anchor.cli.parse.subcommands import SUBCOMMANDS, load, takes_value

if TYPE_CHECKING:
    from collections.abc import Container, Sequence

COMMAND_ALIASES = {
    "delete": "del", "rm": "del", "set": "put", "list": "ls",
    "member list": "members", "move-leader": "leader transfer",
    "endpoint status": "status", "endpoint health": "ready",
    "snapshot status": "snapshot info", "snapshot inspect": "snapshot info",
    "user get": "user show", "user delete": "user remove",
    "kv get": "get", "kv put": "put", "kv delete": "del", "kv export": "export",
    "kv import": "import",
    "operator raft list-peers": "members", "operator raft transfer-leader": "leader transfer",
}  # fmt: skip

_ETCD_ONLY = "etcdctl itself works against anchor (see 'help etcd')"
_USERS = "use 'token new NAME' to create a user, and 'user grant NAME' to give it permissions"
_EXPIRY = "use 'put KEY VALUE --ttl TIME' for a key that expires"
_CONDITIONAL = "use 'txn' or 'edit KEY' for a conditional write"
_TOKEN = "use --token-file FILE or ANCHOR_TOKEN"  # noqa: S105 - a hint

COMMAND_HINTS = {
    "lease": f"{_EXPIRY}; for leases, {_ETCD_ONLY}",
    "session": f"{_EXPIRY}, or 'lock NAME -- COMMAND'",
    "role": _USERS,
    "acl": _USERS,
    "user add": _USERS,
    "user passwd": "use 'token new NAME' for a token, or etcdctl for a password (see 'help users')",
    "user grant-role": "use 'user grant NAME --read PREFIX --write PREFIX'",
    "user revoke-role": "use 'user revoke NAME --read PREFIX --write PREFIX'",
    "auth": "use --secure, or etcdctl auth enable (see 'help users')",
    "compaction": "use 'compact --to REVISION'",
    "defrag": "nodes reclaim disk space automatically",
    "alarm": f"use 'status' or 'ready'; for alarms, {_ETCD_ONLY}",
    "endpoint hashkv": _ETCD_ONLY,
    "member update": "see 'help membership' on changing a member's address",
    "check perf": "use 'bench'",
    "make-mirror": "use 'export' and 'import' to copy keys once",
    "agent": "start a node with --id NAME, or a local cluster with --cluster 3",
    "info": "use 'status'",
    "join": "use 'member add ID ADDR', or start the node with --peers",
    "leave": "use 'member remove ID'",
    "force-leave": "use 'member remove ID'",
    "operator raft remove-peer": "use 'member remove ID'",
}


class FlagAlias(NamedTuple):
    """The flag that replaces another program's flag, in ``commands`` or else in all of them."""

    flag: str
    commands: tuple[str, ...] = ()
    is_switch: bool = False


FLAG_ALIASES = {
    "-recurse": FlagAlias("--prefix", ("get", "del"), is_switch=True),
    "--recurse": FlagAlias("--prefix", ("get", "del"), is_switch=True),
    "--recursive": FlagAlias("--prefix", ("get", "del", "watch"), is_switch=True),
    "--prefix": FlagAlias("", ("ls",), is_switch=True),
    "-stale": FlagAlias("--consistency=stale", is_switch=True),
    "-help": FlagAlias("--help", is_switch=True),
    "--print-value-only": FlagAlias("", ("get",), is_switch=True),
    "--rev": FlagAlias("--revision", ("get", "ls", "export")),
    "--command-timeout": FlagAlias("--timeout"),
    "--cacert": FlagAlias("--ca"),
    "-http-addr": FlagAlias("--endpoints"),
    "-ca-file": FlagAlias("--ca"),
    "-client-cert": FlagAlias("--cert"),
    "-client-key": FlagAlias("--key"),
    "-token-file": FlagAlias("--token-file"),
    "--data-dir": FlagAlias("--dir", ("snapshot restore",)),
    "--name": FlagAlias("--id", ("snapshot restore",)),
}

CONSISTENCY_ALIASES = {"l": "linearizable", "s": "stale"}

# etcdctl's ``-w table`` asks for what these commands print anyway.
FORMAT_FLAGS = ("-w", "--write-out")
TABLE_COMMANDS = ("members", "status", "snapshot info")

_FORMAT = "get, ls, status, members and most other reports take --json, and export prints JSON"
_RANGE = "ranges are selected with --prefix"
_LIST = "list the nodes in --endpoints"

FLAG_HINTS = {
    "--keys-only": "use 'ls PREFIX'",
    "-keys": "use 'ls PREFIX', which also lists the keys below each '/'",
    "--count-only": "use 'ls PREFIX | wc -l'",
    "--from-key": _RANGE,
    "--rev": "watch takes --since N, which starts after revision N",
    "--print-value-only": "applies to get with one key",
    "-w": _FORMAT,
    "--write-out": _FORMAT,
    "-format": _FORMAT,
    "--lease": _EXPIRY,
    "-cas": _CONDITIONAL,
    "-modify-index": _CONDITIONAL,
    "-acquire": "use 'lock NAME -- COMMAND'",
    "-base64": "values are raw bytes; pipe them through base64",
    "-flags": "keys have no flags",
    "--user": _TOKEN,
    "--password": _TOKEN,
    "-token": _TOKEN,
    "--peer-urls": "use 'member add ID HOST:PORT'",
    "-id": "pass the ID without a flag",
    "--dial-timeout": "use --timeout, which includes connecting",
    "--insecure-transport": "start the --endpoints with https:// to use TLS",
    "--insecure-skip-tls-verify": "certificates are always verified; use --ca FILE",
    "--hex": "values are raw bytes; pipe them through xxd",
    "--prev-kv": "use 'log' or 'diff' to see earlier values",
    **dict.fromkeys(("--keepalive-time", "--keepalive-timeout", "--debug"), "omit it"),
    **dict.fromkeys(("--discovery-srv", "--discovery-srv-name", "--insecure-discovery"), _LIST),
}
"""Hints for flags that are no alias in the subcommand at hand."""

_LISTING_HINTS = {
    "--limit": "pipe the output through 'head -n N'",
    **dict.fromkeys(
        ("--order", "--sort-by", "--min-mod-rev", "--max-mod-rev", "--min-create-rev",
         "--max-create-rev"),
        "keys are listed in byte order; sort or filter the output of --json",
    ),
}  # fmt: skip
_OWN_FLAG_HINTS = {
    "get": _LISTING_HINTS,
    "ls": _LISTING_HINTS,
    "put": dict.fromkeys(("--ignore-lease", "--ignore-value"), _ETCD_ONLY),
    "del": {"--range": _RANGE},
    "watch": dict.fromkeys(("-i", "--interactive", "--progress-notify"), _ETCD_ONLY),
    "txn": dict.fromkeys(("-i", "--interactive"), "txn reads a file or standard input"),
    "elect": dict.fromkeys(("-l", "--listen"), "use 'locks NAME' to see who is elected"),
    "status": {"--cluster": f"{_LIST}, or use 'members'"},
    "ready": {"--cluster": f"{_LIST}, or use 'doctor'"},
}
"""Hints that would mislead in any other subcommand."""

# These often precede the subcommand, for which their values must not be taken.
_GLOBAL_VALUE_FLAGS = (
    *FORMAT_FLAGS, "--user", "--password", "--dial-timeout", "--keepalive-time",
    "--keepalive-timeout", "--discovery-srv", "--discovery-srv-name",
)  # fmt: skip

_WITH_FLAG_ALIASES = {*SUBCOMMANDS, "snapshot save", "snapshot info", "snapshot restore"}


class SpellingError(Exception):
    """Another program's command or flags have no equivalent. Each argument is a line of advice."""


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
    if positionals == ["witness"] and not {"--help", "-h"} & {*arguments}:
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
    translated = _translate_flags(grouped, command)
    words = [word for each in translated for word in each.words]
    if "--prefix" in words and _Argument(("--print-value-only",), is_flag=True) in grouped:
        raise SpellingError(f"--print-value-only: {FLAG_HINTS['--print-value-only']}")
    if typed.startswith("kv "):
        flags = [word for each in translated if each.is_flag for word in each.words]
        return [command, *_consul_arguments(command, flags, positionals[2:] + rest[1:])]
    return [*command.split(), *words, *rest]


def is_consul(arguments: Sequence[str]) -> bool:
    """Return whether the subcommand is spelled ``kv ...``."""
    grouped = _group(list(takewhile(lambda each: each != "--", arguments)))
    return next((each.words for each in grouped if not each.is_flag), ()) == ("kv",)


def _group(arguments: Sequence[str]) -> list[_Argument]:
    grouped: list[_Argument] = []
    for argument in arguments:
        if grouped and not argument.startswith("--") and _awaits_value(grouped[-1], arguments):
            grouped[-1] = _Argument((*grouped[-1].words, argument), is_flag=True)
        else:
            grouped.append(_Argument((argument,), argument.startswith("-") and argument != "-"))
    return grouped


def _awaits_value(argument: _Argument, arguments: Sequence[str]) -> bool:
    name, *value = argument.words
    if not argument.is_flag or value or "=" in name:
        return False
    if name in FLAG_ALIASES:
        return not FLAG_ALIASES[name].is_switch
    return name in _GLOBAL_VALUE_FLAGS or bool(takes_value(name, arguments))


def _match(positionals: Sequence[str], names: Container[str]) -> str:
    """Return the longest of the names that the positional arguments start with, or ""."""
    for count in (3, 2, 1):
        name = " ".join(positionals[:count])
        if name in names and name.split() == positionals[:count]:
            return name
    return ""


def _translate_flags(arguments: Sequence[_Argument], command: str) -> list[_Argument]:
    """Raise one SpellingError for all the flags that have no equivalent."""
    translated, errors = [], []
    for each in arguments:
        try:
            translated.append(_translate_flag(each, command) if each.is_flag else each)
        except SpellingError as error:
            errors.append(str(error))
    if errors:
        raise SpellingError(*errors)
    return translated


def _translate_flag(argument: _Argument, command: str) -> _Argument:
    name, equals, attached = argument.words[0].partition("=")
    value = [attached] if equals else list(argument.words[1:])
    if name == "--consistency" and value and value[0] in CONSISTENCY_ALIASES:
        return _Argument((name, CONSISTENCY_ALIASES[value[0]]), is_flag=True)
    if name in FORMAT_FLAGS and value == ["table"] and command in TABLE_COMMANDS:
        return _Argument((), is_flag=True)
    own, alias = load(command) if command in SUBCOMMANDS else None, FLAG_ALIASES.get(name)
    if own and name in {each.flag for each in own.switches} and attached in {"true", "false"}:
        alias = FlagAlias(name, is_switch=True)
    elif own and name in {each.flag for each in (*own.switches, *own.options)}:
        return argument
    if alias is None or (alias.commands and command not in alias.commands):
        if hint := _OWN_FLAG_HINTS.get(command, {}).get(name) or FLAG_HINTS.get(name):
            raise SpellingError(f"{name}: unknown flag; {hint}")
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
        case "get", [] if "--prefix" in flags:
            operands = [""]
    return [*flags, "--", *operands]
