"""An in-memory store with the real state machine and switches for failures."""

from __future__ import annotations

import time
from collections import deque
from functools import partial
from types import SimpleNamespace
from typing import TYPE_CHECKING

import gevent

from anchor.backup.files.file_format import BackupHeader
from anchor.fsm import (
    KEY_PREFIX,
    ChangedKeys,
    EntryKind,
    HistoryReader,
    KeysAtRevision,
    Result,
    StateMachine,
    Status,
    clock_suffix,
    encode_batch,
    export_entries,
    list_locks,
    revisions_suffix,
)
from anchor.fsm.queries import HistorySource
from anchor.node.events import Events
from anchor.node.inspection import Inspection
from anchor.node.monitoring.health import Check
from anchor.node.monitoring.metrics import Family, family
from anchor.node.reads.caches import ReadCaches
from anchor.node.reads.history import HistoryView
from anchor.node.reads.listing import ReadPosition, page_of_locks, select_page
from anchor.node.reads.sessions import sessions_from
from anchor.node.reads.snapshot import read_at_once
from anchor.node.reads.usage import Tally, Usage
from anchor.node.recorders.load_meter import LoadMeter
from anchor.node.recorders.timing import Histogram
from anchor.node.requests.request import Read, Txn, Write
from anchor.node.watch.fan_out import WatchHub
from anchor.raft import Configuration
from anchor.raft.entry import Entry
from anchor.raft.entry import EntryKind as LogEntryKind
from anchor.replica.errors import Compacted, FutureRevision, Overloaded, PartialBatchError
from anchor.storage import StorageError
from anchor.system.budget import ReclaimingBudget
from tests.diagnostics.doctor.reports import healthy_report
from tests.fsm.counting import counter_of, finish
from tests.fsm.stores import DictStore

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

    from anchor.fsm import Expiry, KeyRange, KeyValue, ListQuery, SessionInfo, SessionResult
    from anchor.node.consistency import Consistency
    from anchor.node.reads.context import ReadContext
    from anchor.node.reads.listing import KeyPage, LockPage
    from anchor.node.requests.request import OnDone, Request
    from anchor.transport import TargetMember

__all__ = ["CHUNK_BYTES", "FakeBackup", "FakeStore"]

CHUNK_BYTES = 100_000
_HEADER = BackupHeader("c1u57e4", "node1", 7, 3, Configuration(), 1, "", "now", "0")


class FakeBackup:
    """Three chunks. Special keys in the store make it fail after the first, or never end."""

    header = _HEADER

    def __init__(self, store: FakeStore) -> None:
        self._store = store
        self._sent = 0
        store.open_backups += 1

    def __iter__(self) -> Iterator[bytes]:
        return self

    def __next__(self) -> bytes:
        """Return the next chunk."""
        if self._sent and b"break-backups" in self._store.values:
            raise StorageError("the disk failed")
        if self._sent == 3 and b"endless-backups" not in self._store.values:
            raise StopIteration
        self._sent += 1
        return (b"%d" % self._sent)[:1] * CHUNK_BYTES

    def close(self) -> None:
        """Count the backup as closed."""
        self._store.open_backups -= 1


class FakeEntries:
    """Yields one entry at a time, and fails at the key ``break``."""

    def __init__(
        self, store: FakeStore, entries: Iterator[tuple[bytes, bytes]], position: ReadPosition
    ) -> None:
        self._store = store
        self._entries = entries
        self.position = position
        store.open_backups += 1

    def __iter__(self) -> Iterator[list[tuple[bytes, bytes]]]:
        return self

    def __next__(self) -> list[tuple[bytes, bytes]]:
        """Return the next entry."""
        entry = next(self._entries)
        if entry[0] == b"break":
            raise StorageError("the disk failed")
        return [entry]

    def close(self) -> None:
        """Count the stream as closed."""
        self._store.open_backups -= 1


class FakeStore:
    """An ``ApiStore`` of one node, and each of its parts. ``calls`` records its calls."""

    def __init__(self) -> None:
        self.reads = self.admin = self.state = self.membership = self
        self.authorizer = self.user_admin = self.submit_as = None
        self.records = DictStore()
        self.machine = StateMachine(self.records)
        self.clock_ms = 1_000_000
        self.cluster_id = "c1u57e4"
        self.member_id = "node1"
        self.election_timeout_seconds = 1.0
        self.supports_sessions = True
        self.supports_history = True
        self.supports_compaction_permission = True
        self.watches = WatchHub(self.machine)
        self.load_meter = LoadMeter(lambda _sample: None)
        self.access_records = self.machine
        self.access_change_callbacks: list[Callable[[], None]] = []
        self.leader_id: str | None = "node1"
        self.term = 3
        self.error: Exception | None = None
        self.before: Callable[[bytes], None] = lambda _key: None
        self.calls: list[tuple[object, ...]] = []
        self.stopped = False
        self.open_backups = 0
        self.wrong_cluster: str | None = None
        self.events = Events()
        self.checks: list[Check] = []
        self.inspection = Inspection(
            SimpleNamespace(id="node1", configuration=Configuration()), None
        )
        self.inspection.register("doctor", lambda _: healthy_report("node1", ["node1"]))
        self.sessions_from = partial(sessions_from, self.machine)
        self._apply(EntryKind.NOOP)

    @property
    def applied_index(self) -> int:
        """The index of the last applied entry."""
        return self.machine.applied_index

    @property
    def values(self) -> dict[bytes, KeyValue]:
        """All keys with their values."""
        keys = [key[1:] for key, _ in self.records.iterate(b"k")]
        found = {key: self.machine.get(key) for key in keys}
        return {key: value for key, value in found.items() if value is not None}

    def submit(self, request: Request, on_done: OnDone) -> None:
        """Run the blocking method on a greenlet, where a test may sleep, then call back."""

        def run() -> None:
            try:
                outcome = self._execute(request)
            except Exception as error:  # noqa: BLE001 - it is the outcome
                outcome = error
            gevent.get_hub().loop.run_callback(on_done, outcome)

        gevent.spawn(run)

    def _execute(self, request: Request) -> object:
        if isinstance(request, Read):
            return self.read(*request), self.revision
        if isinstance(request, Write):
            return self.write(*request[:-1])
        if isinstance(request, Txn):
            return self.transact(*request[:-1])
        return SimpleNamespace(revision=self.write_all(*request[:-1]))

    def write(
        self, command: bytes, key: bytes | None, timeout_seconds: float
    ) -> Result | SessionResult:
        """Apply the command at once."""
        self._enter("write", key, timeout_seconds)
        batch = encode_batch(0, 0, [command]) + clock_suffix(self.clock_ms)
        batch += revisions_suffix(1) if self.supports_history else b""
        (result,) = self._apply(EntryKind.COMMAND, batch)
        return result

    def write_all(self, commands: list[bytes], timeout_seconds: float) -> int:
        """Apply the commands as one entry."""
        self._enter("write_all", len(commands), timeout_seconds)
        results = self._apply(EntryKind.COMMAND, encode_batch(0, 0, commands))
        for position, result in enumerate(results):
            if result.status is Status.ABORTED and isinstance(result, Result):
                raise PartialBatchError(position, result.version)
        return self.revision

    def content(self) -> dict[bytes, bytes]:
        """Return all records except the metadata, which even a command without effect changes."""
        return {key: value for key, value in self.records.iterate(b"") if key[:1] != b"m"}

    def advance_to(self, index: int) -> None:
        """Apply no-op entries up to this index."""
        while self.applied_index < index:
            self._apply(EntryKind.NOOP)

    def _apply(self, kind: EntryKind, payload: bytes = b"") -> list[Result | SessionResult]:
        entry = Entry(self.applied_index + 1, self.term, LogEntryKind(kind), payload)
        (outcome,) = self.machine.apply([entry])
        for call in self.access_change_callbacks:
            call()
        self.watches.changed()
        return outcome.results if outcome else []

    def read(self, key: bytes, consistency: Consistency, timeout_seconds: float) -> KeyValue | None:
        self._enter("read", key, consistency, timeout_seconds)
        return self.machine.get(key)

    def transact(
        self, command: bytes, keys: frozenset[bytes] | None, timeout_seconds: float
    ) -> Result | SessionResult:
        """Apply the command at once."""
        self.calls.append(("transact", keys))
        return self.write(command, None, timeout_seconds)

    @property
    def revision(self) -> int:
        return self.machine.revision

    @property
    def compacted(self) -> int:
        return self.machine.compacted

    def read_as_of(
        self, key: bytes, revision: int, consistency: Consistency, timeout_seconds: float
    ) -> KeyValue | None:
        self._enter("read", key, consistency, timeout_seconds)
        self._check(revision)
        return self.machine.get_as_of(key, revision)

    def _history(self, consistency, timeout_seconds):
        self._enter("read", b"", consistency, timeout_seconds)
        return HistoryView(HistorySource(self.records), time.time() * 1000)

    def resolve_point(self, point, *options):
        return self._history(*options).resolve(point)

    def history_changes(self, request, *options):
        return self._history(*options).changes(request)

    def history_differences(self, request, *options):
        return self._history(*options).differences(request)

    def measure_usage(self, query, consistency, timeout_seconds):
        self._enter("read", b"", consistency, timeout_seconds)
        tally = Tally(query.prefix, query.separator, query.limit)
        for start, end in query.key_ranges:
            items = self.records.iterate(b"k", b"k" + start)
            tally.add(items, b"l" if end is None else b"k" + end, lambda: None)
        totals = tally.key_count, tally.size_bytes, tally.child_count
        return Usage(self.revision, *totals, *tally.finish(), storage=None)

    def last_deletion(self, key: bytes, revision: int) -> int | None:
        return self.machine.last_deletion(key, revision)

    def seconds_left(self, expiry: Expiry) -> float:
        """Use the fake clock that stamps each write."""
        return ((self.machine.expires_at_ms(expiry) or 0) - self.clock_ms) / 1000

    def session(self, number: int) -> SessionInfo | None:
        return self.machine.session(number)

    def sessions(self) -> list[SessionInfo]:
        return self.machine.sessions()

    def keys_of_session(self, session: bytes, _context: object) -> list[bytes]:
        return self.machine.keys_of_session(session)

    def first_key_of_session(self, session: bytes, start: bytes) -> bytes | None:
        return next(iter(self.machine.keys_of_session(session, start, 1)), None)

    def get_first(self, prefix: bytes) -> bytes | None:
        return self.machine.get_first(prefix)

    def between(
        self,
        key_range: KeyRange,
        revision: int,
        context: ReadContext,
        limit: int = 0,
        *,
        keys_only: bool = False,
    ) -> Iterable[tuple[bytes, bytes]]:
        """Return a range, which must be small."""
        context.read_bytes = 0  # There are no scans here.
        return (
            read_at_once(self.machine, key_range, revision, context, limit, keys_only=keys_only)
            or []
        )

    def read_caches(self, _key_range: KeyRange) -> ReadCaches:
        return ReadCaches(self.machine, ReclaimingBudget(0))

    def count(self, key_range: KeyRange, revision: int, _context: ReadContext) -> int | None:
        return finish(counter_of(self.machine, self.records).count(key_range, revision))

    def start_of_last(
        self, key_range: KeyRange, revision: int, keys: int, _context: ReadContext
    ) -> bytes:
        counter = counter_of(self.machine, self.records)
        return finish(counter.start_of_last(key_range, revision, keys))

    def replaced_at(self, revision: int) -> list[tuple[bytes, bytes | None]]:
        return self.machine.replaced_at(revision)

    def authorize_reads(self, transaction: object) -> None:
        """Allow every read."""

    def would_compact(self, command) -> bool:
        return self.machine.would_compact(command)

    def can_read(self, revision: int) -> bool:
        return self.machine.can_read(revision)

    def get_as_of(self, key: bytes, revision: int) -> KeyValue | None:
        return self.machine.get_as_of(key, revision)

    def _check(self, revision: int) -> None:
        if revision > self.revision:
            raise FutureRevision("it is not there yet")
        if 0 < revision < self.compacted:
            raise Compacted(self.compacted)

    def _position(self, revision: int) -> ReadPosition:
        return ReadPosition(self.applied_index, self.revision, revision)

    def _keys_as_of(self, revision: int, prefix: bytes) -> DictStore | KeysAtRevision:
        self._check(revision)
        if not revision:
            return self.records
        keys = KeysAtRevision(
            self.records, HistoryReader(self.records), ChangedKeys(revision, KEY_PREFIX + prefix)
        )
        deque(keys.scan_changes())
        return keys

    def keys(
        self,
        query: ListQuery,
        limit: int,
        consistency: Consistency,
        timeout_seconds: float,
        revision: int = 0,
    ) -> KeyPage:
        self._enter("keys", query, limit, consistency, timeout_seconds)
        keys = self._keys_as_of(revision, query.prefix)
        return select_page(keys, query, limit, self._position(revision), lambda: None)

    def locks(
        self, query: ListQuery, limit: int, consistency: Consistency, timeout_seconds: float
    ) -> LockPage:
        self._enter("locks", query, limit, consistency, timeout_seconds)
        return page_of_locks(list_locks(self.records, query), limit, self._position(0))

    def entries(
        self, prefix: bytes, consistency: Consistency, timeout_seconds: float, revision: int = 0
    ) -> FakeEntries:
        self._enter("entries", prefix, consistency, timeout_seconds)
        keys = self._keys_as_of(revision, prefix)
        return FakeEntries(self, export_entries(keys, prefix), self._position(revision))

    def pin_state(self) -> None:
        """Reject an etcd snapshot as a busy node does. Its tests use real nodes."""
        raise Overloaded("too many")

    def defragment(self) -> None:
        self._enter("defragment", b"")

    def backup(self, consistency: Consistency, timeout_seconds: float) -> FakeBackup:
        self._enter("backup", consistency, timeout_seconds)
        if b"refuse-backups" in self.values:
            raise Overloaded("too many")
        return FakeBackup(self)

    def members_out_of_space(self) -> list[str]:
        return []

    def health(self) -> list[Check]:
        """Return the checks that a test has set, or else a check for a leader."""
        if self.checks:
            return self.checks
        if self.leader_id is None:
            return [Check("leader", False, "no leader is known here", "no_leader")]
        return [Check("leader", True, f"{self.leader_id} leads term {self.term}")]

    def metrics(self) -> list[Family]:
        """Return one metric of each type."""
        durations = Histogram()
        durations.add(0.0005)
        return [
            family("server_term", self.term),
            family("server_events_total", self.events.counts),
            family("server_apply_duration_seconds", durations),
        ]

    def status(self) -> Mapping[str, object]:
        return {
            "node_id": "node1",
            "role": "leader",
            "leader_id": self.leader_id,
            "peers": [],
            "term": self.term,
            "open_backups": self.open_backups,
            "wrong_cluster": self.wrong_cluster,
        }

    def members(self) -> Mapping[str, object]:
        voters = {"voters": [], "voters_outgoing": []}
        return {"node_id": "node1", "cluster_id": "", "term": self.term, "members": [], **voters}

    def leader(self) -> Mapping[str, object]:
        if self.error is not None:
            raise self.error
        return {"leader_id": self.leader_id, "http_address": "h:1", "term": self.term}

    def add_node_at(self, address: str, *, voter: bool, timeout_seconds: float) -> str:
        self._enter("add_node_at", address, voter, timeout_seconds)
        return "new"

    def plan_move(self, member_id: str, address: str, timeout_seconds: float) -> None:
        self._enter("plan_move", member_id, address, timeout_seconds)

    def promote(self, member_id: str, timeout_seconds: float) -> None:
        self._enter("promote", member_id, timeout_seconds)

    def replace_members(
        self, targets: Sequence[TargetMember], *, force: bool, timeout_seconds: float
    ) -> None:
        self._enter("replace", tuple(targets), force, timeout_seconds)

    def transfer_leadership(self, member_id: str, timeout_seconds: float) -> None:
        self._enter("transfer", member_id, timeout_seconds)

    def change_witness(
        self, action: str, location: str, *, force: bool, timeout_seconds: float
    ) -> None:
        self._enter("witness", action, location, force, timeout_seconds)

    def add_member(
        self,
        member_id: str,
        address: str,
        http_address: str,
        *,
        voter: bool,
        timeout_seconds: float,
    ) -> None:
        self._enter("join", member_id, address, http_address, voter, timeout_seconds)

    def remove_member(self, member_id: str, timeout_seconds: float) -> None:
        self._enter("remove", member_id, timeout_seconds)

    def stop(self, grace_seconds: float) -> None:  # noqa: ARG002
        self.stopped = True

    def _enter(self, *call: object) -> None:
        self.calls.append(call)
        del self.calls[:-1000]
        key = call[1]
        self.before(key if isinstance(key, bytes) else b"")
        if self.error is not None:
            raise self.error
