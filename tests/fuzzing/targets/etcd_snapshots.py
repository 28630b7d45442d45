"""etcd snapshots that ``snapshot restore`` reads.

An input is a mode byte and a snapshot. Mode 1 repairs its checksums first.
"""

from __future__ import annotations

import io
import tempfile
from contextlib import contextmanager, redirect_stdout
from pathlib import Path

from anchor.etcd.snapshot.bbolt import SnapshotError
from anchor.etcd.snapshot.snapshot_pb2 import Lease, Role, User
from anchor.security.users import IMPLIED_ROOT, Accounts
from tests.fuzzing.target import Target, kind_of, require
from tests.fuzzing.targets.imports import REPAIRED, UNCHANGED, database, repair_checksums
from tests.support.etcd.snapshot_databases import delete, keys_of, put, restored_state, snapshot

_PERMISSION = Role.Permission(type="READWRITE", key=b"a", range_end=b"b")
VALID = [
    database(),
    snapshot(
        [
            *(put(2 + each, b"k%d" % (each % 9), lease=each % 4) for each in range(20)),
            delete(30, b"k1"),
        ],
        leases=[Lease(id=1, ttl=60), Lease(id=2, ttl=600, remaining_ttl=5)],
        users=[User(name=b"user", password=b"$2a$04$" + b"." * 53, roles=[b"app", b"root"])],
        roles=[Role(name=b"app", permissions=[_PERMISSION])],
        compacted=3,
    ),
]


def fuzz(data):
    """Restore a file. Declared: a one-line SnapshotError, before anything is written."""
    is_repaired = data[:1] == REPAIRED
    content = repair_checksums(data[1:]) if is_repaired else data[1:]
    with tempfile.TemporaryDirectory() as root, redirect_stdout(io.StringIO()):
        file, directory = Path(root, "etcd.db"), Path(root, "new")
        file.write_bytes(content)
        try:
            machine = restored_state(file, directory)
        except SnapshotError as error:
            require("\n" not in str(error), "multi-line error", error)
            require(not directory.exists(), "a refused snapshot left files", error)
            return {kind_of(error)}
    require(is_repaired or content in VALID, "an altered snapshot was accepted")
    keys = keys_of(machine)
    require(all(each.mod_revision <= machine.revision for each in keys), "a future revision")
    attached = [key for each in machine.sessions() for key in machine.keys_of_session(each.id)]
    require(sorted(attached) == [each.key for each in keys if each.lease], "a wrong lease index")
    accounts = Accounts.load(1, machine.access())
    stored = accounts.records.keys() - {IMPLIED_ROOT}
    require(len(accounts.users) + len(accounts.roles) == len(stored), "a bad account")
    return {"restored"}


def _change_used_byte(rng, data):
    """Change one of the few bytes that are not padding, and keep the pages aligned."""
    used = [position for position, byte in enumerate(data) if byte and position]
    if not used:
        return data
    position = rng.choice(used)
    return data[:position] + bytes((rng.randrange(256),)) + data[position + 1 :]


@contextmanager
def open_target(_recorded=None):
    """Yield the target, with valid snapshots in both modes as seeds."""
    seeds = [mode + valid for mode in (UNCHANGED, REPAIRED) for valid in VALID]
    yield Target(fuzz, seeds, head_bytes=1, mutations=[_change_used_byte])
