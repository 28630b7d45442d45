"""The spellings of etcdctl and Consul: aliases where the meaning is the same, otherwise hints."""

from __future__ import annotations

from typing import NamedTuple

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
    "user passwd": "users authenticate with tokens; use 'token new NAME'",
    "user grant-role": "use 'user grant NAME --read PREFIX --write PREFIX'",
    "user revoke-role": "use 'user revoke NAME --read PREFIX --write PREFIX'",
    "auth": "--secure enables authentication (see 'help security')",
    "compaction": "nodes compact their history automatically (see --history in 'help flags')",
    "compact": "nodes compact their history automatically (see --history in 'help flags')",
    "defrag": "nodes reclaim disk space automatically",
    "alarm": f"use 'status' or 'ready'; for alarms, {_ETCD_ONLY}",
    "endpoint hashkv": _ETCD_ONLY,
    "member update": "see 'help membership' on changing a member's address",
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

_FORMAT = "log, diff, status, members and most other reports take --json, and export prints JSON"
_RANGE = "ranges are selected with --prefix"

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
}
"""Hints for flags that are no alias in the subcommand at hand."""
