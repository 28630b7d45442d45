"""The ``snapshot save``, ``info`` and ``restore`` subcommands.

:mod:`anchor.cli.archive` does the work, for one file or a whole location. ``snapshot restore``
accepts node options, because it creates a node's data directory.
"""

from __future__ import annotations

import os
import stat
import sys
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, override

from anchor.cli.commands.backups.restore_peers import peers_bootstrap_alone
from anchor.cli.commands.dispatch import connect
from anchor.cli.options import value_types
from anchor.cli.options.loader import Flags, read_flags, unknown_variables
from anchor.cli.options.options import (
    CONFIG_OPTION,
    JSON_SWITCH,
    NODE_OPTIONS,
    OWN,
    SUBCOMMAND_OPTIONS,
    Option,
    node_option,
    switch,
)
from anchor.cli.parse.actions import LocalPlan, Plan, RunSubcommand
from anchor.cli.parse.client_commands import connection_plan
from anchor.cli.parse.node import plan_node
from anchor.cli.parse.sources import Sources, client_sources, merge_sources
from anchor.cli.parse.subcommands import CommandLine, LocalSubcommand, Syntax, inapplicable
from anchor.cli.remote import installed_node
from anchor.cli.remote.history import INFO_OPTIONS, ArchiveOptions, unquoted_times
from anchor.cli.terminal.errors import describe_file_error, endpoints_hint, fail, print_note
from anchor.cli.terminal.output import ERROR, NO_LEADER, OK, UNREACHABLE, USAGE, describe_error
from anchor.cli.terminal.streams import is_standard_output, looks_like_prefix
from anchor.cli.usage.help import Help
from anchor.client import ClientError, NoLeader, Unreachable
from anchor.conventions.text import printable
from anchor.etcd.snapshot.bbolt import SnapshotError
from anchor.settings import S3_SCHEME, Settings

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from anchor.conventions.points import Point

RESTORE_OPTIONS = (
    Option("to", "POINT", value_types.restore_point, OWN,
           "restore to this point in the archive (default: the latest)"),
    Option("users", "WHICH", value_types.OneOf("latest", "old"), OWN,
           "latest (the default for an archive) keeps later changes to users; old undoes them, as "
           "after a break-in"),
    *INFO_OPTIONS,
)  # fmt: skip
SKIP_HASH_SWITCH = switch("skip-hash-check", "accept an etcd database that has no hash")
SKIP_PEERS_SWITCH = switch("skip-peers-check", "restore on a node that its --peers do not list")
SKIP_ENCRYPTION_SWITCH = switch(
    "skip-encryption-check", "let encrypted backups continue without --backup-recipient"
)
_RESTORE_SWITCHES = SKIP_HASH_SWITCH, SKIP_PEERS_SWITCH, SKIP_ENCRYPTION_SWITCH

# ``snapshot restore`` rejects these as flags. It ignores them in the environment and the
# configuration file, where they are meant for the node's later starts.
JOIN_OPTIONS = ("learner", "replace", "replace-lost", "rejoin")
_SINGLE_NODE_OPTIONS = [
    each for each in NODE_OPTIONS if each.name not in {"cluster", *JOIN_OPTIONS}
]

_ACTIONS = {
    "save": Syntax((*SUBCOMMAND_OPTIONS, CONFIG_OPTION), (), "save a backup", takes_path=True),
    "info": Syntax(
        INFO_OPTIONS, (JSON_SWITCH, SKIP_HASH_SWITCH), "describe a backup", takes_path=True
    ),
    "restore": Syntax(
        (*_SINGLE_NODE_OPTIONS, *RESTORE_OPTIONS),
        _RESTORE_SWITCHES,
        "restore a backup",
        takes_path=True,
    ),
}

_FILE_SUFFIXES = (".backup", ".age", ".db", ".gz", ".zip")


@dataclass(frozen=True, slots=True)
class RunSnapshot(LocalPlan):
    """Run ``snapshot save``, ``info`` or ``restore`` (the ``action``) on ``file``."""

    action: str
    file: Path | str
    """A string is an ``s3://`` address."""
    source: RunSubcommand | None = None
    """The connection options for ``save``."""
    settings: Settings | None = None
    """The settings of the node whose data directory ``restore`` creates."""
    peers: tuple[str, ...] = ()
    """The ``--peers`` of that node's later starts, unless they are not to be checked."""
    bootstrap_expect: int = 0
    as_json: bool = False
    skip_hash_check: bool = False
    """Whether to accept an etcd database that has no hash."""
    checks_encryption: bool = True
    archive: ArchiveOptions | None = None
    """Set if the operand is a location with many backups, rather than one file."""
    point: Point | None = None
    users: str | None = None
    identity: Path | None = None
    notes: tuple[str, ...] = ()

    @override
    def runs_long(self) -> bool:
        return self.action == "restore"


def run(plan: RunSnapshot) -> int:
    """Run the subcommand and return the exit code."""
    from anchor.storage import StorageError  # noqa: PLC0415 - loads RocksDB

    os.umask(0o077)  # a backup is as sensitive as a data directory
    subject = f"snapshot {plan.action}"
    try:
        return _dispatch(plan)
    except NoLeader as error:
        is_stale = plan.source is not None and plan.source.consistency == "stale"
        hint = "" if is_stale else "; --consistency stale works without a leader"
        return fail(subject, f"no leader: {error}{hint}", NO_LEADER)
    except Unreachable as error:
        hint = endpoints_hint(plan.source.endpoints, error) if plan.source is not None else ""
        return fail(subject, f"unreachable: {error}{hint}", UNREACHABLE)
    except ClientError as error:
        return fail(subject, describe_error(error), ERROR)
    except (SnapshotError, StorageError) as error:
        prefix = f"{plan.file}: " if isinstance(error, SnapshotError) else ""
        return fail(subject, f"{prefix}{error}", ERROR)
    except OSError as error:
        return fail(subject, describe_file_error(error), ERROR)


def _dispatch(plan: RunSnapshot) -> int:
    if plan.source is not None and is_standard_output(str(plan.file)) and sys.stdout.isatty():
        return fail("snapshot save", "a backup is binary; name a file or redirect it", USAGE)
    if plan.settings and peers_bootstrap_alone(plan.settings, plan.peers, plan.bootstrap_expect):
        problem = (
            f"--peers {','.join(plan.peers)} does not list this node, {plan.settings.address}, so "
            "those nodes would form an empty cluster; restore on one of them, or pass "
            f"{SKIP_PEERS_SWITCH.flag} if they all have this node in their own --peers"
        )
        return fail("snapshot restore", problem, ERROR)
    if plan.archive is not None:
        return _run_on_archive(plan, plan.archive)
    if plan.source is None:
        return _run_on_file(plan)
    from anchor.cli.archive import backup_file  # noqa: PLC0415 - loads RocksDB
    from anchor.cli.serve import service_user  # noqa: PLC0415 - slow to import

    with connect(installed_node.apply(plan.source)) as client, ExitStack() as access:
        if not is_standard_output(str(plan.file)):
            access.enter_context(service_user.for_backups(Path(plan.file).parent, os.W_OK))
        backup_file.save(client, plan.file, plan.source.consistency)
    return OK


def _run_on_file(plan: RunSnapshot) -> int:
    from anchor.backup.locations import age  # noqa: PLC0415 - loads RocksDB
    from anchor.cli.archive import backup_file, encryption  # noqa: PLC0415 - the same
    from anchor.cli.serve import service_user  # noqa: PLC0415 - slow to import

    settings = plan.settings
    recipients: tuple[str, ...] = ()
    with ExitStack() as resources:
        with service_user.for_backups(plan.file):  # on NFS, only root may be able to open it
            identities = age.load_identities(plan.identity) if plan.identity else ()
            stream = resources.enter_context(backup_file.open_backup(plan.file, identities))
            sequel = backup_file.read_sequel_beside(plan.file, identities) if settings else None
        if plan.users and sequel is None:
            return fail("snapshot restore", _not_a_location("users", str(plan.file)), USAGE)
        if settings is not None:
            source = backup_file.split_address(plan.file)[0] if sequel else None
            is_encrypted = encryption.end_encrypted(sequel.later_backups) if sequel else identities
            checks = plan.checks_encryption and not encryption.ask_about_location(settings, source)
            if checks and is_encrypted:
                recipients = encryption.recipients_to_keep(settings, identities)
            resources.enter_context(_restoring_to(settings.directory))
        backup_file.describe_or_restore(
            stream,
            plan.file,
            settings,
            as_json=plan.as_json,
            needs_hash=not plan.skip_hash_check,
            sequel=sequel,
            users=plan.users,
        )
        if settings is not None:
            encryption.keep_recipients(settings, recipients)
    return OK


def _run_on_archive(plan: RunSnapshot, archive: ArchiveOptions) -> int:
    from anchor.cli.archive import encryption, source  # noqa: PLC0415 - loads RocksDB
    from anchor.cli.serve import service_user  # noqa: PLC0415 - slow to import

    for note in plan.notes:
        print_note(note)
    if (settings := plan.settings) is None:
        with service_user.for_backups(archive.location):
            return source.describe(archive, as_json=plan.as_json)
    checks = plan.checks_encryption and not encryption.ask_about_location(
        settings, archive.location
    )
    directory = settings.directory
    with (
        _restoring_to(directory),
        service_user.for_backups(archive.location, restores_to=directory),
    ):
        source.restore(archive, plan.point, settings, plan.users, checks_encryption=checks)
    return OK


@contextmanager
def _restoring_to(directory: Path) -> Iterator[None]:
    from anchor.cli.serve import service_user  # noqa: PLC0415 - slow to import

    with service_user.for_data(directory, creates=True) as is_service:
        yield
    if is_service:
        print(service_user.START_HINT, flush=True)


def _parse(line: CommandLine) -> Plan:
    problems = line.problems
    problems.clear()  # the flags are read again, with the options of the action
    action, *operands = line.operands or ("",)
    if action not in _ACTIONS:
        problem = f"unknown action {printable(action, 60)}" if action else "missing action"
        problems.append(f"snapshot: {problem}; use save, info or restore")
        return line.usage_errors()
    if len(operands) != 1 and not line.flags.unknown:
        problems.append(f"snapshot {action}: usage: snapshot {action} FILE")
        problems += unquoted_times(line.arguments, RESTORE_OPTIONS)
    file = _file_operand(action, operands[0], problems) if operands else Path()
    flags = _read_action_flags(line, action)
    plan = RunSnapshot(
        action,
        file,
        as_json="--json" in flags.switches,
        skip_hash_check=SKIP_HASH_SWITCH.flag in flags.switches,
        checks_encryption=SKIP_ENCRYPTION_SWITCH.flag not in flags.switches,
        warnings=tuple(unknown_variables(line.environ)),
    )
    if action == "save":
        sources = client_sources(flags, line.environ, SUBCOMMAND_OPTIONS, problems)
        source = connection_plan("snapshot", sources)
        return line.usage_errors() if problems else replace(plan, source=source)
    if action == "restore":
        plan = _with_node(plan, flags, line.environ, problems)
    if operands:
        plan = _with_location(plan, operands[0], line.flags, problems)
    return line.usage_errors(plan.warnings) if problems else plan


def _file_operand(action: str, operand: str, problems: list[str]) -> Path:
    if action == "save" and operand.startswith(S3_SCHEME):
        problems.append("snapshot save: cannot write to S3; start the nodes with --backup-to")
    elif action == "save" and operand and looks_like_prefix(operand):
        name = printable(operand, 80)
        problems.append(f"snapshot save: {name} is not a file name; name the backup's file")
    try:
        return value_types.path(operand)
    except ValueError as error:
        problems.append(f"snapshot {action}: {error}")
        return Path()


def _read_action_flags(line: CommandLine, action: str) -> Flags:
    syntax = _ACTIONS[action]
    # A restore reads all node options, so that it can explain why it rejects some.
    options = (*NODE_OPTIONS, *RESTORE_OPTIONS) if action == "restore" else syntax.options
    others = {*_SYNTAX.switches} - {*syntax.switches}
    misplaced = inapplicable(f"snapshot {action}", *RESTORE_OPTIONS, *others)
    return read_flags(line.arguments, options, syntax.switches, line.problems, misplaced)


def _with_node(
    plan: RunSnapshot, flags: Flags, environ: Mapping[str, str], problems: list[str]
) -> RunSnapshot:
    """Complete the plan of ``snapshot restore`` with the settings of the node."""
    if "cluster" in flags.options:
        problems.append("--cluster: restore the backup to one node, then join the others to it")
    problems += [
        f"--{name}: a restore creates a new single-node cluster; remove this flag"
        for name in JOIN_OPTIONS
        if name in flags.options
    ]
    decided = {*flags.options, *JOIN_OPTIONS, "cluster"}
    sources = merge_sources(flags, environ, NODE_OPTIONS, problems, decided)
    if SKIP_PEERS_SWITCH.flag not in flags.switches:
        expected = sources.get("bootstrap-expect", 0)
        plan = replace(plan, peers=sources.get("peers", ()), bootstrap_expect=expected)
    for name in ("peers", "bootstrap-expect", *JOIN_OPTIONS):
        sources.given.pop(name, None)
    node = plan_node(sources, (*unknown_variables(environ), *sources.warnings()))
    return replace(plan, settings=node.settings, warnings=node.warnings)


def _with_location(
    plan: RunSnapshot, operand: str, flags: Flags, problems: list[str]
) -> RunSnapshot:
    """Complete the plan of ``snapshot info`` or ``restore``, whose operand may be an archive."""
    sources = Sources({**flags.options})
    plan = replace(plan, identity=sources.get("identity"), users=sources.get("users"))
    try:
        location = value_types.location(operand)
    except ValueError as error:
        if "://" in operand:  # the problem with a path was already reported
            problems.append(f"snapshot {plan.action}: {error}")
        return plan
    misplaced = [name for name in ("to", "cluster-id") if name in flags.options]
    if not _is_archive(location, is_expected=bool(misplaced)):
        problems += [_not_a_location(name, operand) for name in misplaced]
        return replace(plan, file=location)
    archive = ArchiveOptions(location, plan.identity, sources.get("cluster-id", ""))
    notes = sources.point_notes(RESTORE_OPTIONS)
    return replace(plan, archive=archive, point=sources.get("to"), notes=notes)


def _not_a_location(option: str, operand: str) -> str:
    return f"--{option}: {printable(operand, 80)} is one backup; give the location that holds it"


def _is_archive(location: Path | str, *, is_expected: bool) -> bool:
    if not isinstance(location, Path):
        return not location.endswith(_FILE_SUFFIXES) or location.count("/") == 2
    if str(location) == "-":
        return False
    try:
        return stat.S_ISDIR(location.stat().st_mode)
    except PermissionError:  # the service's user may have access
        return is_expected or not location.name.endswith(_FILE_SUFFIXES)
    except OSError:  # opening it reports the reason
        return is_expected


_SOURCES_HELP = """\
An etcd snapshot keeps its revisions, leases, users and roles. A member's db
file has no hash, and is accepted only with --skip-hash-check.

In place of FILE, name the directory or s3://BUCKET/PREFIX of --backup-to to use
that archive. A single backup in S3 is s3://BUCKET/PREFIX/NAME.backup."""

_HELP = {
    "save": Help(
        "snapshot save FILE",
        "save a backup of all data to FILE",
        examples=("anchor.pyz snapshot save all.backup",),
        page="backups",
        details="""\
Any node can serve the backup, while the cluster keeps running. The backup is a
consistent snapshot that includes every write acknowledged before the request.
With --consistency stale it holds that node's current data instead, which needs
no leader. The download is verified, and FILE appears only when it is complete.
A new FILE gets the mode 0600.""",
        flags=[each for each in SUBCOMMAND_OPTIONS if each.name == "consistency"],
        connects=True,
        has_exit_codes=True,
    ),
    "info": Help(
        "snapshot info FILE",
        "verify a backup, an archive or an etcd snapshot, and show what can be restored",
        examples=(
            "anchor.pyz snapshot info all.backup",
            "anchor.pyz snapshot info /mnt/nas/backups",
        ),
        page="backups",
        details=_SOURCES_HELP,
        flags=_ACTIONS["info"].flags,
    ),
    "restore": Help(
        "snapshot restore FILE",
        "create a new cluster from a backup, an archive or an etcd snapshot",
        examples=(
            "anchor.pyz snapshot restore all.backup --id node1",
            "anchor.pyz snapshot restore /mnt/nas/backups --to 10m --id node1",
        ),
        page="backups",
        details=f"""\
Creates the data directory of a single-node cluster with a new cluster
ID. Pass the options that you will start the node with: --id, --port,
--http-port, --host, --advertise, --peers, --bootstrap-expect and --dir, which
must be empty. Then start the node with its usual flags, and any other members
with empty data directories.
For an installed service, use sudo and --config /etc/anchor/anchor.toml.

{_SOURCES_HELP}""",
        flags=(
            node_option("id"),
            node_option("dir"),
            *RESTORE_OPTIONS,
            *_RESTORE_SWITCHES,
        ),
    ),
}


_SYNTAX = Syntax(
    (*NODE_OPTIONS, *SUBCOMMAND_OPTIONS, *RESTORE_OPTIONS),
    (JSON_SWITCH, *_RESTORE_SWITCHES),
)
SUBCOMMANDS = {"snapshot": LocalSubcommand(_parse, _HELP, _SYNTAX, actions=_ACTIONS)}
