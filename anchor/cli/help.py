"""The table of subcommands and the ``--help`` texts."""

from __future__ import annotations

import os
import re
import textwrap
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.cli import manual
from anchor.cli.config.options import (
    CLIENT_OPTIONS,
    DASHBOARD_OPTIONS,
    GRANT_OPTIONS,
    LOCK_TTL_OPTION,
    LOCK_WAIT_OPTION,
    NODE_CONFIG_OPTION,
    NODE_OPTIONS,
    RECOVER_OPTIONS,
    REVISION_OPTION,
    SECURE_OPTIONS,
    SINCE_OPTION,
    SUBCOMMAND_OPTIONS,
    TTL_OPTION,
    VALUE_OPTION,
    WAIT_OPTION,
    Option,
)
from anchor.frozen import frozen

if TYPE_CHECKING:
    from collections.abc import Iterable


@frozen
class Subcommand:
    """A subcommand's syntax and help text; ``operands`` is the minimum and maximum count."""

    synopsis: str
    operands: tuple[int, int]
    summary: str
    details: str = ""
    switches: tuple[str, ...] = ()
    options: tuple[Option, ...] = ()


SUBCOMMANDS = {
    "get": Subcommand(
        "get KEY", (1, 1), "print a key's value",
        "Writes the value to standard output unchanged; on a terminal a newline is added.",
        options=(REVISION_OPTION,),
    ),
    "put": Subcommand(
        "put KEY [VALUE]", (1, 2), "set a key's value",
        "Without VALUE, or with '-', the value is read from standard input.",
        options=(TTL_OPTION,),
    ),
    "del": Subcommand(
        "del KEY", (1, 1), "delete a key, or all keys with a prefix",
        "Deleting a missing key is not an error. --prefix deletes without confirmation and prints "
        "the number of deleted keys.",
        ("--prefix",),
    ),
    "ls": Subcommand(
        "ls [PREFIX]", (0, 1), "list all keys, or the keys with a prefix",
        "Prints one key per line, in byte order. Keys written during the listing may be missing.",
        options=(REVISION_OPTION,),
    ),
    "watch": Subcommand(
        "watch KEY [-- COMMAND...]", (1, 1), "print changes, or run a command on changes",
        "Prints one line per change: text on a terminal, otherwise JSON. While nothing changes, "
        'JSON output has a progress line {"revision": N} every few seconds, which means that all '
        "changes up to N were printed; --since N resumes from there. With COMMAND, watch prints "
        "nothing and runs the command at the start and after changes. Runs never overlap: changes "
        "during a run trigger one more run. ANCHOR_WATCH_CHANGED lists the changed keys, one per "
        "line, and is empty if any key may have changed. ANCHOR_WATCH_REVISION is the revision of "
        "those changes. watch reconnects after failures and runs until it is stopped.",
        ("--prefix",), (SINCE_OPTION,),
    ),
    "lock": Subcommand(
        "lock NAME -- COMMAND...", (1, 1), "run a command while holding a lock",
        "Waiters acquire the lock in arrival order. ANCHOR_LOCK_TOKEN gives the command a fencing "
        "token, which increases with each new holder; systems that the command writes to should "
        "reject lower tokens (see 'help locks'). If the lock is lost, the command is terminated "
        "before another client can acquire it. Exits with the command's exit code, or with 6 if "
        "--wait expires.",
        options=(LOCK_WAIT_OPTION, LOCK_TTL_OPTION, VALUE_OPTION),
    ),
    "elect": Subcommand(
        "elect NAME -- COMMAND...", (1, 1), "run a command while leading an election",
        "One of the candidates that campaign for NAME is elected and runs its command. If it loses "
        "leadership, the command is terminated as with lock, and restarted when it is elected "
        "again. Exits when the command exits on its own.",
        options=(LOCK_WAIT_OPTION, LOCK_TTL_OPTION, VALUE_OPTION),
    ),
    "txn": Subcommand(
        "txn [FILE]", (0, 1), "run an atomic, conditional transaction",
        'Reads {"if": [...], "then": [...], "else": [...]} from FILE or standard input, for '
        'example {"if": [{"key": "a", "version": 0}], "then": [{"put": "a", "value": "1"}]}. '
        "Prints the result as JSON. Exits with 4 if the conditions were not met.",
    ),
    "import": Subcommand(
        "import FILE", (1, 1), "write many keys from a file",
        'FILE has one JSON object per line, {"key": ..., "value": ...} or {"delete": ...}; \'-\' '
        "reads standard input. Lines are applied in order; if the import fails, it reports how "
        "many were applied. Also accepts Consul exports, etcd snapshots and exports, .env files, "
        "and CSV files with the header key,value.",
    ),
    "export": Subcommand(
        "export [FILE]", (0, 1), "write all keys and values as JSON lines",
        "Exports a consistent snapshot while the cluster keeps serving, in the format that import "
        "reads. Without FILE, or with '-', writes to standard output. FILE appears only when it "
        "is complete.",
        options=(REVISION_OPTION,),
    ),
    "status": Subcommand(
        "status", (0, 0), "show the status of each endpoint",
        "Prints one row per endpoint. Exits with 7 if an endpoint is unreachable, or with 5 if no "
        "endpoint knows a leader.",
    ),
    "ready": Subcommand(
        "ready [--wait TIME]", (0, 0), "check that nodes are ready to serve",
        "Succeeds only if all endpoints are ready. With --wait, retries for up to TIME, which "
        "suits scripts that start nodes.",
        options=(WAIT_OPTION,),
    ),
    "members": Subcommand(
        "members", (0, 0), "list the members as the leader sees them",
        "If there is no leader, prints one node's last known list and exits with 5.",
    ),
    "member add": Subcommand(
        "member add ID ADDR", (2, 2), "add a node to the cluster",
        "The node must already run with --id ID at the peer address ADDR (HOST:PORT). Returns once "
        "it has caught up and is a voter. With --learner it replicates all data but does not vote. "
        "Safe to retry.",
        ("--learner",),
    ),
    "member remove": Subcommand(
        "member remove ID", (1, 1), "remove a member from the cluster",
        "Fails if too few of the remaining voters are reachable. Removing a node that is no "
        "longer a member is not an error.",
    ),
    "member promote": Subcommand(
        "member promote ID", (1, 1), "promote a learner to voter",
        "Returns once the learner has caught up and is a voter. Exits with 3 if there is no such "
        "member.",
    ),
    "leader": Subcommand("leader", (0, 0), "print the current leader"),
    "leader transfer": Subcommand(
        "leader transfer [ID]", (0, 1), "transfer leadership to another node",
        "Without ID, picks the voter with the most up-to-date log. Returns once that node is the "
        "leader.",
    ),
    "token new": Subcommand(
        "token new NAME", (1, 1), "create an authentication token for a user",
        "Prints only the token, which cannot be retrieved later. A new user is created with the "
        "given permissions. An existing user gets an additional token with its current "
        "permissions.",
        ("--state", "--admin"), GRANT_OPTIONS,
    ),
    "token list": Subcommand("token list", (0, 0), "list tokens with their user and creation time"),
    "token revoke": Subcommand(
        "token revoke ID", (1, 1), "revoke a token immediately on all nodes",
        "ID is shown by 'token list'. The last administrator token cannot be revoked.",
    ),
    "user list": Subcommand("user list", (0, 0), "list users and their permissions"),
    "user show": Subcommand("user show NAME", (1, 1), "print a user's permissions, one per line"),
    "user grant": Subcommand(
        "user grant NAME", (1, 1), "grant permissions to a user",
        "Creates the user if necessary, for example one that authenticates with a certificate.",
        ("--state", "--admin"), GRANT_OPTIONS,
    ),
    "user revoke": Subcommand(
        "user revoke NAME", (1, 1), "revoke permissions from a user",
        "Specify each permission exactly as it was granted (see 'user show'). Watches that depend "
        "on it are canceled immediately.",
        ("--state", "--admin"), GRANT_OPTIONS,
    ),
    "user remove": Subcommand(
        "user remove NAME", (1, 1), "delete a user and its tokens",
    ),
}  # fmt: skip

DASHBOARD = Subcommand(
    "dashboard", (0, 0), "monitor a cluster in this terminal",
    "Discovers the other members through the first endpoint that responds. F5 lists the keyboard "
    "shortcuts and q quits. To start nodes together with the dashboard, add --tui to a node's "
    "options or to --cluster N.",
)  # fmt: skip

# Subcommands that work on local files, with or without a running cluster.
OFFLINE_SUBCOMMANDS = {
    "snapshot": Subcommand(
        "snapshot save|info|restore FILE", (2, 2), "back up and restore all data",
    ),
    "recover": Subcommand(
        "recover --dir PATH --members ID=HOST:PORT", (0, 0),
        "recover from one node's data after permanent loss of quorum",
    ),
    "secure": Subcommand(
        "secure new DIR --node ID=HOST", (2, 2), "create a cluster's TLS certificates",
    ),
    "install": Subcommand(
        "install --id NAME [node options]", (0, 0), "install a node as a systemd service",
    ),
    "uninstall": Subcommand("uninstall", (0, 0), "remove the service and keep its data"),
}  # fmt: skip

WITH_JSON = {"status", "members", "leader"}
WITH_CONSISTENCY = {"get", "ls", "export"}

_SWITCH_HELP = {
    "--learner": "add it as a permanent non-voting member",
    "--prefix": "treat KEY as a prefix",
    "--state": "permission to read status, events and metrics",
    "--admin": "all permissions",
}

WIDTH = 80
_LEFT_COLUMN_WIDTH = 28

_EXIT_CODES = """\
Exit codes: 0 success, 1 error, 2 usage error, 3 not found, 4 txn conditions not
met, 5 no leader, 6 lock held by another client, 7 unreachable."""

_OVERVIEW = """\
anchor: a small, strongly consistent key-value store on Raft, in one file.

Try it: three nodes on this machine, with data in ./data; Ctrl-C stops them
  {program} --cluster 3

Run nodes one by one: the first has no --peers and bootstraps the cluster
  {program} --id node1
  {program} --id node2 --port 7002 --peers localhost:7001
On separate machines, start each node like this, with its own ID and address:
  {program} --id node1 --host 0.0.0.0 --advertise host1 \\
    --bootstrap-expect 3 --peers host1:7001,host2:7001,host3:7001

Use it: any node accepts any request
  curl -X POST http://localhost:8001/kv/mykey -d 'myvalue'
  curl http://localhost:8002/kv/mykey
  {program} get mykey

Subcommands (each has its own --help)
{verbs}

{exit_codes}

Manual (read a page with: {program} help NAME)
{pages}
"""

_EPILOGUE = """\
Every option above is also an environment variable (--http-port is
ANCHOR_HTTP_PORT). All but the client options can also be set in a TOML file
(http-port = 8001). Flags override the environment, which overrides the file.
TIME is a duration such as 1500ms, 1.5s or 2m. A number without a unit means
milliseconds for a node, and seconds for a subcommand.
SIZE is a number of bytes such as 1MiB, 512KiB or 65536.
"""


def program_name(argv0: str) -> str:
    """Return the command that a user would type to run this program, given ``sys.argv[0]``."""
    path = Path(argv0)
    if path.name in {"__main__.py", "-c", ""}:
        return "python -m anchor"
    if path.parent == Path() or str(path.parent) in os.environ.get("PATH", "").split(os.pathsep):
        return path.name
    try:
        return f"./{path.relative_to(Path.cwd())}"
    except (OSError, ValueError):  # the working directory was deleted, or is not a parent
        return str(path)


def overview(program: str) -> str:
    """Return the top-level ``--help`` text."""
    verbs = _format_columns(
        (subcommand.synopsis, subcommand.summary)
        for subcommand in (*SUBCOMMANDS.values(), DASHBOARD, *OFFLINE_SUBCOMMANDS.values())
    )
    pages = _format_columns(manual.pages().items())
    parts = [_OVERVIEW.format(program=program, verbs=verbs, exit_codes=_EXIT_CODES, pages=pages)]
    all_options = (*NODE_OPTIONS, *DASHBOARD_OPTIONS, *SUBCOMMAND_OPTIONS)
    for group in dict.fromkeys(option.group for option in all_options):
        options = [option for option in all_options if option.group == group]
        parts.append(f"{group}\n{_format_options(options)}\n")
    parts.append("  --version, --help\n")
    parts.append(_EPILOGUE)
    return "\n".join(parts).rstrip()


def subcommand_help(name: str, program: str) -> str:
    """Return the ``--help`` text of a client subcommand."""
    subcommand = SUBCOMMANDS[name]
    options = [o for o in SUBCOMMAND_OPTIONS if o.name != "consistency" or name in WITH_CONSISTENCY]
    options += [*subcommand.options, NODE_CONFIG_OPTION]
    usage, *command = re.split(r"(?= \[?-- )", subcommand.synopsis)  # options precede "-- COMMAND"
    lines = [f"{program} {usage} [options]{''.join(command)}: {subcommand.summary}"]
    if subcommand.details:
        lines += ["", textwrap.fill(subcommand.details, WIDTH)]
    lines += ["", "Options", _format_options(options)]
    if subcommand.switches:
        lines.append(
            _format_columns((switch, _SWITCH_HELP[switch]) for switch in subcommand.switches)
        )
    if name in WITH_JSON:
        lines.append(_format_columns([("--json", "print JSON instead of a table")]))
    lines += ["", "Connection options can also be set as ANCHOR_ENDPOINTS, ANCHOR_CA and so on."]
    lines.append(_EXIT_CODES)
    return "\n".join(lines)


def dashboard_help(program: str) -> str:
    """Return the ``--help`` text of ``dashboard``."""
    return "\n".join(
        [
            f"{program} dashboard [options]: {DASHBOARD.summary}",
            "",
            textwrap.fill(DASHBOARD.details, WIDTH),
            "",
            "Options",
            _format_options([*CLIENT_OPTIONS, *DASHBOARD_OPTIONS]),
        ]
    )


_SNAPSHOT_HELP = """\
{program} snapshot save FILE [--endpoints HOST:PORT,...]
  save a backup of all data to FILE
{program} snapshot info FILE [--json]
  verify a backup and describe it
{program} snapshot restore FILE --id NAME [node options]
  create a new cluster from a backup

save works against any node while the cluster keeps serving. The backup is a
consistent snapshot that includes every write acknowledged before the request.
With --consistency stale it holds that node's current data instead, which needs
no leader. The download is verified, and FILE appears only when it is complete.

restore creates the data directory of a single-node cluster with a new cluster
ID. Pass the options that you will start the node with: --id, --port,
--http-port, --host, --advertise and --dir, which must be empty. Then start the
node without --peers, and join the other nodes with empty data directories.

Options for save
{options}

{exit_codes}"""

_RECOVER_HELP = """\
{program} recover --dir PATH --show [--json]
  show the state of a stopped node
{program} recover --dir PATH --members ID=HOST:PORT,... [--yes]
  force a new membership on that node

Use recover only if a majority of the voters have lost their data. Writes that
they acknowledged without this node are lost. Run --show on every surviving node
and choose the one whose last log entry has the highest term, then the highest
index. recover shows what may be lost and asks for confirmation.

If --members lists only this node, it starts a new cluster with a new cluster
ID, which rejects members of the old one. Wipe the other nodes' data directories
and join them again. If it lists several nodes, the others keep their data and
follow this one; never start the omitted members again. Recover only one node.

Step-by-step instructions: {program} help backups

Options
{options}

{exit_codes}"""


_SECURE_HELP = """\
{program} secure new DIR --node ID=HOST,... --node ...
  create a CA and certificates, for a new cluster or to enable TLS on one
{program} secure add DIR [--node ID=HOST,...] [--user NAME]
  issue certificates for more nodes or users
{program} secure renew DIR
  reissue all certificates for another 825 days
{program} secure admin DIR
  replace a lost administrator token; DIR may also be a node's subdirectory

DIR gets one subdirectory per node. Copy it to the node's machine and start the
node with --secure SUBDIRECTORY. Certificates are also valid for localhost. Only
renew overwrites existing certificates; running nodes reload them automatically.
Clients need ca.crt. admin.token is the administrator's token. ca.key signs new
certificates: do not store it on any node.

Options
{options}"""


_INSTALL_HELP = """\
sudo {program} install --id NAME [node options]
  install a node as a systemd service, and start it now and at boot

Pass the options that you would start the node with. install does the following:
- copies this file to /usr/local/bin
- writes the options to /etc/anchor/anchor.toml
- copies the certificates in --secure to /etc/anchor/secure
- creates a system user and a systemd unit, both named anchor
Data is stored in /var/lib/anchor/data unless you pass --dir.

Run install again to change options, to upgrade to another version of this file,
or to replace the certificates. Options that you omit keep their values.

Details: {program} help systemd"""

_UNINSTALL_HELP = """\
sudo {program} uninstall
  stop the service and remove what install created, except for the data"""


def offline_help(name: str, program: str) -> str:
    """Return the ``--help`` text of one of the ``OFFLINE_SUBCOMMANDS``."""
    if name == "install":
        return _INSTALL_HELP.format(program=program)
    if name == "uninstall":
        return _UNINSTALL_HELP.format(program=program)
    if name == "secure":
        options = _format_options(SECURE_OPTIONS)
        return _SECURE_HELP.format(program=program, options=options)
    if name == "snapshot":
        options = _format_options(SUBCOMMAND_OPTIONS)
        return _SNAPSHOT_HELP.format(program=program, options=options, exit_codes=_EXIT_CODES)
    directory = [option for option in NODE_OPTIONS if option.name == "dir"]
    switches = [
        ("--show", "show the node's state without changing anything"),
        ("--json", "with --show: print JSON"),
        ("--yes", "do not ask for confirmation"),
    ]
    options = f"{_format_options([*directory, *RECOVER_OPTIONS])}\n{_format_columns(switches)}"
    return _RECOVER_HELP.format(program=program, options=options, exit_codes=_EXIT_CODES)


def usage_hint(program: str, *, first_time: bool) -> str:
    """Return the hint that follows a usage error; ``first_time``: no options were given."""
    if first_time:
        return f"To try a local cluster: {program} --cluster 3\nAll options: {program} --help"
    return f"Try: {program} --help"


def _format_options(options: Iterable[Option]) -> str:
    return _format_columns(
        (f"{option.flag} {option.metavar}".rstrip(), option.help) for option in options
    )


def _format_columns(rows: Iterable[tuple[str, str]]) -> str:
    return "\n".join(
        textwrap.fill(
            text,
            WIDTH,
            initial_indent=f"  {left:<{_LEFT_COLUMN_WIDTH}}  ",
            subsequent_indent=" " * (_LEFT_COLUMN_WIDTH + 4),
            break_on_hyphens=False,
        )
        for left, text in rows
    )
