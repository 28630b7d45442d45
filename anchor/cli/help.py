"""The ``--help`` texts, built from the tables of options and subcommands."""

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
    NODE_CONFIG_OPTION,
    NODE_OPTIONS,
    RECOVER_OPTIONS,
    RESTORE_OPTIONS,
    SECURE_OPTIONS,
    SUBCOMMAND_OPTIONS,
    Option,
)
from anchor.cli.config.subcommands import (
    DASHBOARD,
    OFFLINE_SUBCOMMANDS,
    SUBCOMMANDS,
    WITH_CONSISTENCY,
    WITH_JSON,
)

if TYPE_CHECKING:
    from collections.abc import Iterable

_SWITCH_HELP = {
    "--learner": "add it as a non-voting member",
    "--prefix": "treat KEY as a prefix",
    "--exact": "treat PREFIX as one whole key",
    "--values": "also show how each value changed",
    "--dry-run": "show what would be done, and change nothing",
    "--all": "all keys, instead of those with PREFIX",
    "--force": "overwrite the record of another cluster",
    "--allow-empty-values": "accept an etcd export in which all values are empty",
    "--state": "permission to read status, events and metrics",
    "--compact": "permission to compact the history",
    "--admin": "all permissions",
    "--json": "print JSON instead of text",
    "--show": "show the node's state without changing anything",
    "--yes": "do not ask for confirmation",
    "--no-fence": "leave the witness to the old cluster",
    "--skip-hash-check": "accept an etcd database that has no hash",
    "--version": "print the version",
    "--help": "print the help text",
}

WIDTH = 80
_LEFT_COLUMN_WIDTH = 28

_EXIT_CODES = """\
Exit codes: 0 success, 1 error, 2 usage error, 3 not found, 4 conflict or txn
conditions not met, 5 no leader, 6 lock held by another client, 7 unreachable."""

POINT_HELP = """\
POINT is a revision (4711), an age (10m, 1h30m, 2d) or a date and time
('2026-03-01 09:30', 2026-03-01T08:30:00Z). Without a zone it is local time."""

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
{subcommands}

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
    subcommands = _format_columns(
        (subcommand.synopsis, subcommand.summary)
        for subcommand in (*SUBCOMMANDS.values(), DASHBOARD, *OFFLINE_SUBCOMMANDS.values())
    )
    pages = _format_columns(manual.pages().items())
    parts = [
        _OVERVIEW.format(
            program=program, subcommands=subcommands, exit_codes=_EXIT_CODES, pages=pages
        )
    ]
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
    lines += [_format_columns([(switch, _SWITCH_HELP[switch])]) for switch in subcommand.switches]
    if name in WITH_JSON:
        lines.append(_format_columns([("--json", _SWITCH_HELP["--json"])]))
    if any(option.metavar == "POINT" for option in options):
        lines += ["", POINT_HELP]
    lines += ["", "Connection options can also be set as ANCHOR_ENDPOINTS, ANCHOR_CA and so on."]
    lines.append(_EXIT_CODES)
    return "\n".join(lines)


def switch_help(switch: str) -> str:
    """Return the description of a flag that takes no value."""
    return _SWITCH_HELP[switch]


def dashboard_help(program: str) -> str:
    """Return the ``--help`` text of ``dashboard``."""
    details = textwrap.fill(DASHBOARD.details, WIDTH)
    options = _format_options([*CLIENT_OPTIONS, *DASHBOARD_OPTIONS])
    return f"{program} dashboard [options]: {DASHBOARD.summary}\n\n{details}\n\nOptions\n{options}"


_SNAPSHOT_HELP = """\
{program} snapshot save FILE [--endpoints HOST:PORT,...]
  save a backup of all data to FILE
{program} snapshot info FILE [--json]
  verify a backup or an etcd snapshot, and describe it
{program} snapshot restore FILE --id NAME [node options]
  create a new cluster from a backup or an etcd snapshot
{program} snapshot info LOCATION [--json]
  verify an archive, and show the periods that can be restored
{program} snapshot restore LOCATION [--to POINT] --id NAME [node options]
  create a new cluster from a point in an archive

save works against any node while the cluster keeps serving. The backup is a
consistent snapshot that includes every write acknowledged before the request.
With --consistency stale it holds that node's current data instead, which needs
no leader. The download is verified, and FILE appears only when it is complete.

restore creates the data directory of a single-node cluster with a new cluster
ID. Pass the options that you will start the node with: --id, --port,
--http-port, --host, --advertise and --dir, which must be empty. Then start the
node without --peers, and join the other nodes with empty data directories.

An etcd snapshot keeps its revisions, leases, users and roles. info and restore
accept a member's db file, which has no hash, only with --skip-hash-check.

LOCATION is the directory or s3://BUCKET/PREFIX of --backup-to ('help archive').
A single backup in S3 is s3://BUCKET/PREFIX/NAME.backup.
{points}

Options for save
{options}

Options for info and restore
{restore_options}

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

If the cluster has a witness, recover fences it, so that an omitted member
cannot lead again. Pass the node's --witness flags and AWS_* variables.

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

_COMPLETION_HELP = """\
{program} completion bash|zsh|fish
  print a script that completes subcommands, flags and their values

Add the line for your shell to its start-up file:
  ~/.bashrc                    eval "$({program} completion bash)"
  ~/.zshrc, after compinit     eval "$({program} completion zsh)"
  ~/.config/fish/config.fish   {program} completion fish | source"""


def offline_help(name: str, program: str) -> str:
    """Return the ``--help`` text of one of the ``OFFLINE_SUBCOMMANDS``."""
    if name == "completion":
        return _COMPLETION_HELP.format(program=program)
    if name == "install":
        return _INSTALL_HELP.format(program=program)
    if name == "uninstall":
        return _UNINSTALL_HELP.format(program=program)
    if name == "secure":
        options = _format_options(SECURE_OPTIONS)
        return _SECURE_HELP.format(program=program, options=options)
    if name == "snapshot":
        options = _format_options(SUBCOMMAND_OPTIONS)
        return _SNAPSHOT_HELP.format(
            program=program,
            options=options,
            restore_options=_format_options(RESTORE_OPTIONS),
            points=POINT_HELP,
            exit_codes=_EXIT_CODES,
        )
    directory = _format_columns([("--dir PATH", "data directory of the stopped node")])
    switches = [
        ("--show", _SWITCH_HELP["--show"]),
        ("--json", "with --show: print JSON"),
        ("--yes", _SWITCH_HELP["--yes"]),
        ("--no-fence", _SWITCH_HELP["--no-fence"]),
    ]
    options = f"{directory}\n{_format_options(RECOVER_OPTIONS)}\n{_format_columns(switches)}"
    return _RECOVER_HELP.format(program=program, options=options, exit_codes=_EXIT_CODES)


def usage_hint(program: str, *, first_time: bool) -> str:
    """Return the hint that follows a usage error; ``first_time``: no options were given."""
    if first_time:
        return f"To try a local cluster: {program} --cluster 3\nAll options: {program} --help"
    return f"Try: {program} --help"


def _format_options(options: Iterable[Option]) -> str:
    return _format_columns(
        (f"{each.short}, {each.flag} {each.metavar}".strip(", "), each.help) for each in options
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
