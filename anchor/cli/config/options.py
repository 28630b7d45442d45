"""The tables of options: flags, variables in the environment, keys of a file.

Nothing here touches sockets, threads or logging: this runs before gevent patches them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.cli.config import value_types
from anchor.frozen import frozen
from anchor.settings import MAX_VALUE_BYTES_LIMIT, NEWEST_PROTOCOL, OLDEST_PROTOCOL

if TYPE_CHECKING:
    from collections.abc import Callable


@frozen
class Option:
    """One thing that can be told: ``--name``, ``ANCHOR_NAME``, ``name`` in the file.

    ``accepts`` says which TOML types besides a string are meant: "number", "list", "switch" (a
    boolean) or neither. A switch needs no value as a flag. ``doubt`` says of a good value why it
    looks like a slip all the same; as a rule, nothing.
    """

    name: str
    metavar: str
    parse: Callable[[str], object]
    group: str
    help: str
    accepts: str = "text"
    doubt: Callable[[str], str] = value_types.no_doubt

    @property
    def is_switch(self) -> bool:
        """Whether the flag stands alone, without a value."""
        return self.accepts == "switch"

    @property
    def flag(self) -> str:
        """The option on the command line."""
        return f"--{self.name}"

    @property
    def variable(self) -> str:
        """The option in the environment."""
        return "ANCHOR_" + self.name.upper().replace("-", "_")


_NODE, _NETWORK, _SECURITY = "A node", "Network", "Security"
_TIMING, _BACKUPS, _OTHER = "Timing and limits", "Backups", "Logs and files"

NODE_OPTIONS: tuple[Option, ...] = (
    Option("id", "NAME", value_types.node_id, _NODE, "this node's name, unique in its cluster"),
    Option("port", "PORT", value_types.port, _NODE,
           "for the other nodes (default 7001)", "number"),
    Option("http-port", "PORT", value_types.port, _NODE,
           "for clients: HTTP (default: --port plus 1000)", "number"),
    Option("dir", "PATH", value_types.directory, _NODE,
           "where the data lives (default ./data/NAME)", doubt=value_types.doubt_path),
    Option("peers", "HOST:PORT,...", value_types.addresses, _NODE,
           "the other nodes of its cluster; without any it founds one by itself", "list"),
    Option("bootstrap-expect", "N", value_types.whole_number(1, 9), _NODE,
           "found one cluster together, once the N nodes that --peers names are there",
           "number"),
    Option("learner", "", value_types.yes_or_no, _NODE,
           "join without a vote, and stay so", "switch"),
    Option("replace", "", value_types.yes_or_no, _NODE,
           "take the place of the member of this --id, whose data is lost", "switch"),
    Option("replace-lost", "", value_types.yes_or_no, _NODE,
           "do that by itself where the data is gone: while all others are up, and nothing of it "
           "is lost", "switch"),
    Option("cluster", "N", value_types.whole_number(2, 9), _NODE,
           "run N nodes at once on this machine, 2 to 9, to try things out", "number"),
    Option("tui", "", value_types.yes_or_no, _NODE,
           "show the dashboard in front of it, and write its log to a file", "switch"),
    Option("host", "HOST", value_types.host, _NETWORK,
           "the interface to listen on (default 127.0.0.1)"),
    Option("advertise", "HOST[:PORT]", value_types.advertised, _NETWORK,
           "the address other nodes dial (default: --host and --port; needed with 0.0.0.0 or ::)"),
    Option("http-advertise", "HOST[:PORT]", value_types.advertised, _NETWORK,
           "the address clients are told (default: --advertise's host and --http-port)"),
    Option("secure", "DIR", value_types.directory, _SECURITY,
           "encrypt, with the certificates in this folder, which secure new has made"),
    Option("tls-cert", "FILE", value_types.directory, _SECURITY,
           "a certificate from elsewhere, in PEM; nodes need the name urn:anchor:node:ID in it"),
    Option("tls-key", "FILE", value_types.directory, _SECURITY, "its key"),
    Option("tls-ca", "FILE", value_types.directory, _SECURITY,
           "the authority that vouches for nodes and users"),
    Option("secure-mode", "MODE", value_types.one_of("strict", "permissive"), _SECURITY,
           "permissive takes connections that are not encrypted too, while a cluster becomes "
           "secure (default strict)"),
    Option("allow-origin", "URL,...", value_types.origins, _SECURITY,
           "web pages that may use it from a browser, like https://tools.example.com; and names by "
           "which browsers may call it", "list"),
    Option("election-timeout", "TIME", value_types.milliseconds(50, 600_000), _TIMING,
           "silence after which a new leader is sought (default 1s); the same on all nodes",
           "number", value_types.doubt_number(range(100), "ms", "s")),
    Option("heartbeat", "TIME", value_types.milliseconds(10, 60_000), _TIMING,
           "how often the leader makes itself heard (default 200ms)", "number",
           value_types.doubt_number(range(50), "ms", "s")),
    Option("request-timeout", "TIME", value_types.milliseconds(10, 600_000), _TIMING,
           "how long a client's request may wait, for a leader too (default 5s)", "number",
           value_types.doubt_number(range(400), "ms", "s")),
    Option("max-value-bytes", "SIZE", value_types.byte_count(1, MAX_VALUE_BYTES_LIMIT), _TIMING,
           "the largest value taken (default 1.5MiB, at most 3MiB)", "number",
           value_types.doubt_number(range(1, 4), "B", "MiB")),
    Option("max-sessions", "N", value_types.whole_number(1, 100_000), _TIMING,
           "sessions of clients; over it the one unused for longest ends (default 10000)",
           "number"),
    Option("snapshot-entries", "N", value_types.whole_number(10, 100_000_000), _TIMING,
           "entries of log after which a snapshot takes their place (default 10000)", "number"),
    Option("snapshot-bytes", "SIZE", value_types.byte_count(64 << 10, 1 << 40), _TIMING,
           "bytes of log after which a snapshot takes their place (default 64MiB)", "number"),
    Option("snapshot-rate", "SIZE", value_types.byte_rate(128 << 10, 1 << 40), _TIMING,
           "bytes a second of snapshots sent to other nodes (default 0: no limit)", "number"),
    Option("quota-bytes", "SIZE", value_types.byte_count(0, 1 << 60), _TIMING,
           "how much the data may take; deletions go through beyond it (default 0: no limit)",
           "number", value_types.doubt_number(range(1, 10_000), "B", "GiB")),
    Option("workers", "N", value_types.whole_number(0, 64), _TIMING,
           "processes that take in clients' requests besides the node's own (default: up to 4, by "
           "cores and memory)", "number"),
    Option("history", "TIME", value_types.milliseconds(1000, 31_622_400_000), _TIMING,
           "how long what was changed can be read and followed, and 10000 changes at least "
           "(default 10m)", "number", value_types.doubt_number(range(100_000), "ms", "s")),
    Option("history-bytes", "SIZE", value_types.byte_count(1 << 20, 1 << 40), _TIMING,
           "how much of that is kept at most (default 1GiB)", "number"),
    Option("remove-dead-after", "TIME", value_types.milliseconds(1000, 31_622_400_000), _TIMING,
           "take out members that nobody has heard of for so long, like 24h (default: never)",
           "number", value_types.doubt_number(range(100_000), "ms", "h")),
    Option("stay-at-protocol", "N", value_types.whole_number(OLDEST_PROTOCOL, NEWEST_PROTOCOL), _TIMING,
           "speak no newer protocol, so that one can go back to the version before", "number"),
    Option("backup-to", "DIR", value_types.directory, _BACKUPS,
           "back up all data to this folder, on one node of the cluster at a time"),
    Option("backup-every", "TIME", value_types.milliseconds(1000, 31_622_400_000), _BACKUPS,
           "how often (default 6h)", "number", value_types.doubt_number(range(100_000), "ms", "h")),
    Option("backup-keep", "N", value_types.whole_number(1, 100_000), _BACKUPS,
           "how many of them stay (default 28)", "number"),
    Option("backup-then", "COMMAND", value_types.command, _BACKUPS,
           "what to run after each, with the file's path as its last word"),
    Option("log-level", "LEVEL", value_types.one_of("debug", "info", "warning", "error"), _OTHER,
           "debug, info, warning or error (default info)"),
    Option("log-format", "FORMAT", value_types.one_of("auto", "text", "json"), _OTHER,
           "text, json or auto: text on a terminal, else json (default auto)"),
    Option("config", "FILE", value_types.directory, _OTHER,
           'read options from this TOML file: port = 9001, peers = ["a:9001"] ...'),
)  # fmt: skip

# Also of the dashboard. ANCHOR_TOKEN is a token itself: on a command line all could read it.
CLIENT_OPTIONS: tuple[Option, ...] = (
    Option("endpoints", "HOST:PORT,...", value_types.endpoints, "Verbs",
           "HTTP addresses of nodes, tried in turn; https:// may begin each (default "
           "localhost:8001)", "list"),
    Option("ca", "FILE", value_types.directory, "Verbs",
           "the authority that vouches for the nodes (default: that of the last secure new)"),
    Option("token-file", "FILE", value_types.directory, "Verbs",
           "has the token that says who asks (default: the administrator's, from there too)"),
    Option("cert", "FILE", value_types.directory, "Verbs", "a certificate that says who asks"),
    Option("key", "FILE", value_types.directory, "Verbs", "its key"),
)  # fmt: skip

VERB_OPTIONS: tuple[Option, ...] = (
    *CLIENT_OPTIONS,
    Option("timeout", "TIME", value_types.milliseconds(10, 3_600_000, plain_unit_ms=1000), "Verbs",
           "how long to try, like 500ms or 3s; a plain number is seconds (default 10s; 35s for "
           "changes of the members)"),
    Option("consistency", "LEVEL", value_types.one_of("linearizable", "lease", "stale"), "Verbs",
           "of get, ls and export: linearizable, lease or stale (default linearizable)"),
)  # fmt: skip

# Of the verb ready.
WAIT_OPTION = Option(
    "wait", "TIME", value_types.milliseconds(0, 86_400_000, plain_unit_ms=1000), "Verbs",
    "how long to wait for it, like 30s (default: not at all)",
)  # fmt: skip

# Of the verbs lock and elect, and the second one of put.
LOCK_WAIT_OPTION = Option(
    "wait", "TIME", value_types.milliseconds(0, 86_400_000, plain_unit_ms=1000), "Verbs",
    "how long to wait for others, like 1m (default: as long as it takes)",
)  # fmt: skip
TTL_OPTION = Option(
    "ttl", "TIME", value_types.milliseconds(1000, 31_536_000_000, plain_unit_ms=1000), "Verbs",
    "it ends so long after it was written last, like 15s (default: it stays)",
)  # fmt: skip
LOCK_TTL_OPTION = Option(
    "ttl", "TIME", value_types.milliseconds(1000, 86_400_000, plain_unit_ms=1000), "Verbs",
    "how long after the death of a holder others have to wait (default 15s)",
)  # fmt: skip
VALUE_OPTION = Option(
    "value", "TEXT", str, "Verbs", "who this is, for others to see (default: process and host)",
)  # fmt: skip

# Of the verbs get, ls and export.
REVISION_OPTION = Option(
    "revision", "N", value_types.revision, "Verbs", "as it was at this revision",
)  # fmt: skip

# Of the verb watch.
SINCE_OPTION = Option(
    "since", "N", value_types.revision, "Verbs",
    "every change after this revision (default: from now on)",
)  # fmt: skip

# Of token new, user grant and user revoke.
GRANT_OPTIONS: tuple[Option, ...] = (
    Option("read", "PREFIX,...", value_types.keys, "Verbs",
           "the right to read the keys that begin so; '' is all of them", "list"),
    Option("write", "PREFIX,...", value_types.keys, "Verbs",
           "the right to write and delete the keys that begin so", "list"),
    Option("read-key", "KEY,...", value_types.keys, "Verbs", "the right to read a single key", "list"),
    Option("write-key", "KEY,...", value_types.keys, "Verbs", "the right to write a single key", "list"),
)  # fmt: skip

# Of verbs: the file of a node, for where that serves clients. No variable: it is for nodes.
NODE_FILE_OPTION = Option(
    "config", "FILE", value_types.directory, "Verbs",
    "ask the node that this TOML file is for, instead of --endpoints",
)  # fmt: skip

# Of the verb dashboard, and of a node with --tui.
DASHBOARD_OPTIONS: tuple[Option, ...] = (
    Option("theme", "NAME", value_types.one_of("dark", "light", "mono"), "Dashboard",
           "colours for a dark or a light terminal, or mono for none (default dark; mono if "
           "NO_COLOR is set)"),
    Option("ascii", "", value_types.yes_or_no, "Dashboard", "draw with ASCII alone", "switch"),
    Option("read-only", "", value_types.yes_or_no, "Dashboard", "let nothing be changed", "switch"),
)  # fmt: skip

# Of recover, beside --dir. They stand on the command line alone: no variable recovers a node.
OFFLINE_OPTIONS: tuple[Option, ...] = (
    Option("members", "ID=HOST:PORT,...", value_types.members, "Recovery",
           "of recover: all voters there shall be, this node among them; usually it alone",
           "list"),
)  # fmt: skip
OFFLINE_SWITCHES = ("--show", "--yes")

# Of secure. These stand on the command line alone, too.
SECURE_OPTIONS: tuple[Option, ...] = (
    Option("node", "ID=HOST,...", value_types.nodes_and_hosts, "Security",
           "a node, and the addresses and names at which clients reach it", "list"),
    Option("any-node", "HOST,...", value_types.certified_hosts, "Security",
           "one certificate for all nodes, as the pods of a StatefulSet share a secret; "
           "*.NAME is any host there", "list"),
    Option("user", "NAME,...", value_types.user_names, "Security",
           "of add: a user, who can prove with it who it is", "list"),
)  # fmt: skip

# Set by ``--cluster`` for its children (see anchor.cli.local_cluster); not for people, and no mistake.
SUPERVISED_VARIABLE = "ANCHOR_SUPERVISED"

# Set by the verb watch for the command that it runs, which may well run other verbs.
WATCH_VARIABLES = (
    WATCH_KEY, WATCH_REVISION, WATCH_CHANGED,
) = "ANCHOR_WATCH_KEY", "ANCHOR_WATCH_REVISION", "ANCHOR_WATCH_CHANGED"  # fmt: skip

# Set by the verbs lock and elect for theirs.
LOCK_TOKEN = "ANCHOR_LOCK_TOKEN"  # noqa: S105 - no secret

# Clients read it themselves, so that no plan and no message has it.
TOKEN = "ANCHOR_TOKEN"  # noqa: S105 - a name
