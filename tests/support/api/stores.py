"""A real node in the test process, behind a store that records calls and injects failures.

The store names no member of its parts: they delegate by attribute, so a new read works at once. To
replace a member, assign to it, as in ``store.state.leader_id = None``. The API then sees the new
value, and the node does not.

A new node is ``node1``. It leads term 2 and has applied two entries, so its first write gets log
index 3 and revision 2. It costs about 15 ms of CPU time; ``conftest.py`` can share one.
"""

from __future__ import annotations

import inspect
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache, partial
from pathlib import Path
from unittest import mock

import gevent

from anchor.diagnostics.topics import register_topics
from anchor.fsm import KEY_PREFIX, KeyValue, encode_batch
from anchor.node import open_node
from anchor.node.dependencies import NodeDependencies
from anchor.node.membership import bootstrap_expect
from anchor.node.node import Node
from anchor.node.requests.request import OnDone, Read, Request, Txn, WriteKey, execute
from anchor.node.store import Store
from anchor.settings import VERSION, Settings
from anchor.storage.log import raft_database
from anchor.storage.state import database
from tests.support.api.directories import node_directory
from tests.support.waiting import run_until

FIRST_INDEX = 3  # after the configuration and the leader's no-op
_ADDRESSES = {"advertise": "127.0.0.1:9001", "http_advertise": "127.0.0.1:8001"}  # never contacted
_LAUNCH = {"deployment": "process", "program": ["anchor"], "options": {}, "settings": {}}
_BLOCK_CACHE_BYTES = 1 << 20


class Part:
    """Delegates to a part of a store. ``on_call`` runs before each function that has a timeout.

    Those are the functions that wait for the cluster. With ``only_records``, they are not run.
    """

    def __init__(
        self, target: object, on_call: Callable[..., None], *, only_records: bool = False
    ) -> None:
        self._target, self._on_call, self._only_records = target, on_call, only_records

    def __getattr__(self, name: str) -> object:
        member = getattr(self._target, name)
        if not (inspect.ismethod(member) and _has_timeout(member.__func__)):
            return member

        def call(*arguments: object, **options: object) -> object:
            self._on_call(name, *arguments, *options.values())
            return None if self._only_records else member(*arguments, **options)

        return call


@cache
def _has_timeout(function: Callable[..., object]) -> bool:
    return "timeout_seconds" in inspect.signature(function).parameters


class NodeStore(Store):
    """The store of a node, with switches for failures.

    Each request, and each call that has a timeout, takes these steps:

    1. It is appended to ``calls``, as its name and its arguments.
    2. ``before`` is called with its key, or with b"". That function may sleep, write or raise.
    3. ``error`` is raised, if it is set.
    4. The node performs it. A test can replace ``execute`` to change that for requests.

    Changes of the members and of the witness skip the last step, because the node would contact the
    addresses in them. Keys and sessions expire by ``clock_ms``, which only the test advances.
    """

    def __init__(self, node: Node) -> None:
        real = node.store
        reads, admin, state = (
            Part(each, self._enter) for each in (real.reads, real.admin, real.state)
        )
        admin.membership = Part(real.admin.membership, self._enter, only_records=True)
        admin.change_witness = Part(real.admin, self._enter, only_records=True).change_witness
        super().__init__(self._submit, reads, real.watches, admin, state)
        self.node = node
        self.machine = node.replica.machine
        self.calls: list[tuple[object, ...]] = []
        self.before: Callable[[bytes], None] = lambda _key: None
        self.error: Exception | None = None
        self.clock_ms = max(self.machine.clock_ms, 1_000_000)
        node.replica.clock.now_ms = lambda: self.clock_ms

    def execute(self, request: Request) -> object:
        """Have the node perform a request; return its result or raise its error."""
        return execute(self.node.store, request)

    def _submit(self, request: Request, on_done: OnDone) -> None:
        def run() -> None:
            try:
                self._enter(*_describe(request))
                outcome = self.execute(request)
            except Exception as error:  # noqa: BLE001 - it is the outcome
                outcome = error
            gevent.get_hub().loop.run_callback(on_done, outcome)

        gevent.spawn(run)

    def _enter(self, name: str, *arguments: object) -> None:
        self.calls.append((name, *arguments))
        del self.calls[:-1000]
        self.before(arguments[0] if arguments and isinstance(arguments[0], bytes) else b"")
        if self.error is not None:
            raise self.error

    # ----------------------------------------------------------------- past the steps above

    def commit(self, *commands: bytes, authors: bytes = b"") -> int:
        """Apply commands as one log entry, and return the revision.

        Unlike ``write``, this does not yield unless the node is behind with writing its state.
        """
        batch, version = encode_batch(0, 0, list(commands), authors), self.machine.access_version
        index = self.node.replica.propose_for(self.node.raft.id, [batch], version).last_index
        self.node.loop.step()
        run_until(lambda: self.machine.applied_index >= index)
        return self.machine.revision

    def advance_to(self, index: int) -> None:
        """Apply empty entries up to this index."""
        while self.machine.applied_index < index:
            self.commit()

    @property
    def records(self) -> database.RocksState:
        """The node's state database, with everything that was applied."""
        self.machine.flush()
        return self.node._deps.directory.state

    @property
    def values(self) -> dict[bytes, KeyValue]:
        """All keys with their values."""
        keys = [key.removeprefix(KEY_PREFIX) for key, _ in self.records.iterate(KEY_PREFIX)]
        found = {key: self.machine.get(key) for key in keys}
        return {key: value for key, value in found.items() if value is not None}

    def content(self) -> dict[bytes, bytes]:
        """Return all records, except those that even a command without effect changes."""
        return {key: value for key, value in self.records.iterate(b"") if key[:1] not in b"mo"}


def _describe(request: Request) -> tuple[object, ...]:
    """Return the entry of a request in ``calls``."""
    if isinstance(request, Read):
        return "read", *request
    if isinstance(request, WriteKey):
        return "write", request.key, request.timeout_seconds
    if isinstance(request, Txn):
        return "transact", request.keys, request.timeout_seconds
    return "write_all", len(request.commands), request.timeout_seconds


# --------------------------------------------------------------------- starting a node


@contextmanager
def running_store(**settings: object) -> Iterator[NodeStore]:
    """Run a new node with these fields of ``Settings``, and yield its store."""
    with running_leader(**settings) as node:
        yield NodeStore(node)


@contextmanager
def running_leader(**settings: object) -> Iterator[Node]:
    """Run a new node in a temporary directory."""
    fatal_errors: list[str] = []
    with node_directory() as directory:
        node = start_leader(
            Path(directory), lambda reason, _status=1: fatal_errors.append(reason), **settings
        )
        try:
            yield node
        finally:
            node.stop()
    assert not fatal_errors


def start_leader(directory: Path, fatal: Callable[..., None], **settings: object) -> Node:
    """Start a single-node cluster that is not durable, and return once the node leads."""
    umask = os.umask(0o077)
    try:
        with (
            # The table of a full-size cache takes 15 ms to allocate.
            mock.patch.object(database, "_limit_bytes", return_value=_BLOCK_CACHE_BYTES),
            # The kernel takes 40 ms to release a context for asynchronous syncs.
            mock.patch.object(raft_database, "_kernel_sync", return_value=None),
            mock.patch.object(bootstrap_expect, "PERSIST_POLL_SECONDS", 0),
        ):
            alone = Settings("node1", 0, directory, is_alone=True, **_ADDRESSES, **settings)
            node = open_node(alone, fatal, VERSION, prepare=partial(_prepare, alone))
            run_until(lambda: node.state.applied_index >= FIRST_INDEX - 1)
    finally:
        os.umask(umask)  # a node sets it for the whole process
    node.stats.stalls.stop()  # it would log the test's own work as stalls
    return node


def _prepare(settings: Settings, node: Node, dependencies: NodeDependencies) -> None:
    """Treat the log as durable once it is written, so that one step commits a proposal."""
    register_topics(settings, None, _LAUNCH, node, dependencies)
    replica = node.replica
    work, begin_sync = replica.work, replica.begin_sync

    def work_without_syncs() -> bool:
        has_more = work()
        while begin_sync():
            replica.end_sync()
            has_more = work()
        return has_more

    replica.work, replica.begin_sync = work_without_syncs, lambda: False
    dependencies.directory.disk.fill_ballast = lambda: None
    node._leader_loss.poll = lambda _reason: None  # it would undo a test's ``watches.cancel_all``
    # A timer starts the history with an empty entry if no write has, which would take FIRST_INDEX.
    propose = replica.auto_compactor.next_proposals
    replica.auto_compactor.next_proposals = lambda: propose() if node.state.revision else []
