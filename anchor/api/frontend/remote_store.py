"""The node as a frontend sees it: ``submit`` sends requests to the main process in batches."""

from __future__ import annotations

from itertools import chain, islice
from typing import TYPE_CHECKING, Any, NoReturn, cast

from gevent import get_hub, getcurrent

from anchor.api.frontend.batcher import Batcher
from anchor.api.frontend.batches import ReadBatch, WriteBatch
from anchor.api.ipc.errors import NeedsMainProcess, decode_error
from anchor.fsm import FsmError, SessionInfo, decode_value, result_from_fields
from anchor.node.consistency import Consistency
from anchor.node.diagnostics.load.meter import LoadMeter
from anchor.node.requests.blocking import BlockingCalls
from anchor.node.requests.completions import CompletionQueue, PendingRequest, call_back
from anchor.node.requests.request import NOT_READ, Read, Write
from anchor.node.sync import Timer, Waiter
from anchor.replica.errors import CommitUnknown, PermissionsChanged, Stopping

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from anchor.api.ipc.channel import Channel
    from anchor.fsm import Expiry, ResultFields
    from anchor.node.diagnostics.load.meter import Sample
    from anchor.node.diagnostics.slow.recorder import SlowRequest
    from anchor.node.requests.request import OnDone, Request
    from anchor.system.request_trace import WaitStages

WRITE, READ, QUERY, SAMPLES, SLOW_REQUEST, SLOW_COUNT = range(6)
"""The kinds of a frontend's messages. The second field of a request is its number."""
STATE, ACCESS, WRITE_RESULT, READ_RESULT, QUERY_RESULT, STAGES = range(6)
"""The kinds of the main process's messages. A result repeats the number of its request."""

CONSISTENCIES = tuple(Consistency)
_CONSISTENCY_INDEXES = {consistency: index for index, consistency in enumerate(CONSISTENCIES)}
_SAMPLES_SECONDS = 0.05  # Samples of the load are sent together after this long.
_STOPPING = "the node is stopping; nothing was done"


class AccessRecordsCopy:
    """The access records that the main process has sent last."""

    def __init__(self) -> None:
        self.access_version = 0
        self.records: Mapping[bytes, bytes] = {}

    def access(self) -> Mapping[bytes, bytes]:
        """Return all records by name."""
        return self.records


class RemoteStore(BlockingCalls):
    """The part of :class:`anchor.api.store.Store` that single-key requests need.

    Any other attribute raises NeedsMainProcess.
    """

    def __init__(self, channel: Channel) -> None:
        self._channel = channel
        self.access_records = AccessRecordsCopy()
        self.access_change_callbacks: list[Callable[[], None]] = []
        self.events = self.watches = None  # no request served here needs them
        self.cluster_id = self.member_id = ""
        self.leader_id: str | None = None
        self.term = self.applied_index = self.revision = self.compacted = 0
        self.supports_sessions = self.supports_history = False
        self.authorizes = False
        self.on_state: Callable[[], None] = lambda: None  # called after each state message
        self._last_number = 0
        self._writes = Batcher(WriteBatch, self._send_writes)
        self._reads = Batcher(ReadBatch, self._send_reads)
        self._sent_writes: dict[int, WriteBatch] = {}  # by message number
        self._sent_reads: dict[int, ReadBatch] = {}
        self._queries: dict[int, Waiter] = {}
        self._completions = CompletionQueue(call_back)
        self.load_meter = LoadMeter(self._queue_sample)
        self._samples: list[Sample] = []
        self._samples_timer = Timer(_SAMPLES_SECONDS, self._send_samples)
        self._is_closed = False
        self._handlers = (
            self._on_state, self._on_access, self._on_written, self._on_read, self._on_query_result,
            self._on_stages,
        )  # fmt: skip

    def __getattr__(self, name: str) -> NoReturn:
        """Leave everything else to the main process."""
        raise NeedsMainProcess(name)

    # ----------------------------------------------------------------- requests

    def submit(self, request: Request, on_done: OnDone) -> None:
        """Add a read or write of one key to the next batch: see :mod:`anchor.node.requests`."""
        pending = PendingRequest(request, on_done, self._completions)
        if self._is_closed:
            pending.resolve(Stopping(_STOPPING))
        elif isinstance(request, Read):
            self._reads.add(pending, request[1:], request.key)
        elif isinstance(request, Write) and request.key is not None:
            command, _, timeout_seconds, author = request
            self._writes.add(pending, timeout_seconds, request.key, command, author)
        else:
            pending.resolve(NeedsMainProcess("submit"))

    def session(self, number: int) -> SessionInfo | None:
        """Return the session with this number."""
        found = self._query("session", number)
        return None if found is None else SessionInfo(*found)

    def seconds_left(self, expiry: Expiry) -> float:
        """Estimate the seconds until a key with this expiry is deleted."""
        seconds: float = self._query("seconds_left", tuple(expiry))
        return seconds

    def _query(self, name: str, argument: object) -> Any:  # noqa: ANN401 - depends on the query
        if self._is_closed:
            raise Stopping(_STOPPING)
        if getcurrent() is get_hub():  # It cannot wait; the request is retried on a greenlet first.
            raise NeedsMainProcess(name)
        number, waiter = self._next_number(), Waiter(0)
        self._queries[number] = waiter
        self._channel.send((QUERY, number, name, argument))
        return waiter.wait()

    def add_slow(self, request: SlowRequest) -> None:
        """Pass a slow request on to the main process."""
        self._channel.send((SLOW_REQUEST, *request))

    def count_slow(self, count: int) -> None:
        """Pass on the number of slow requests that got no record."""
        self._channel.send((SLOW_COUNT, count))

    def _next_number(self) -> int:
        self._last_number += 1
        return self._last_number

    def _send_writes(self, timeout_seconds: float, writes: WriteBatch) -> None:
        version, number = self.access_records.access_version, self._next_number()
        writes.remaining = writes.count
        self._sent_writes[number] = writes
        self._channel.send(
            (WRITE, number, version, timeout_seconds, writes.commands, writes.authors)
        )
        self._channel.flush()

    def _send_reads(self, kind: tuple[Consistency, float], reads: ReadBatch) -> None:
        consistency, timeout_seconds = kind
        number, index = self._next_number(), _CONSISTENCY_INDEXES[consistency]
        self._sent_reads[number] = reads
        self._channel.send((READ, number, index, timeout_seconds, [*reads.waiters]))
        self._channel.flush()

    def _queue_sample(self, sample: Sample) -> None:
        self._samples.append(sample)
        self._samples_timer.set()

    def _send_samples(self) -> None:
        samples, self._samples = self._samples, []
        self._channel.send((SAMPLES, samples))

    # ----------------------------------------------------------------- from the main process

    def on_message(self, kind: int, *fields: Any) -> None:  # noqa: ANN401 - depends on the kind
        """Process a message of the main process."""
        self._handlers[kind](*fields)

    def _on_state(self, *state: Any) -> None:  # noqa: ANN401 - see backend.py
        (
            self.applied_index, self.revision, self.leader_id, self.term, self.compacted,
            self.supports_sessions, self.supports_history, self.cluster_id, self.member_id,
            self.authorizes,
        ) = state  # fmt: skip
        self.on_state()

    def _on_access(self, version: int, records: Mapping[bytes, bytes]) -> None:
        """Install new access records. The unsent writes must be authorized again."""
        for writes in self._writes.take_unsent().values():
            writes.resolve(PermissionsChanged("permissions changed meanwhile; nothing was written"))
        self.access_records.records, self.access_records.access_version = records, version

    def _on_written(
        self, number: int, group: int, start: int, outcomes: list[ResultFields | tuple[str, str]]
    ) -> None:
        """Complete the writes of a group from position ``start`` on."""
        writes = self._sent_writes[number]
        writes.remaining -= len(outcomes)
        if not writes.remaining:
            del self._sent_writes[number]
            self._writes.completed(writes)
        waiters = islice(writes.waiters[group], start, None)
        for waiter, outcome in zip(waiters, outcomes, strict=False):
            is_result = len(outcome) > 2
            waiter.resolve(result_from_fields(outcome) if is_result else decode_error(outcome))  # type: ignore[arg-type]

    def _on_read(self, number: int, records: list[Any] | tuple[str, str], revision: int) -> None:
        """Complete a batch of reads with its records, or with an encoded error."""
        reads = self._sent_reads.pop(number)
        self._reads.completed(reads)
        if isinstance(records, tuple):
            reads.resolve(decode_error(records))
            return
        for waiters, record in zip(reads.waiters.values(), records, strict=True):
            outcome: object
            try:
                outcome = (decode_value(record) if record else None), revision
            except FsmError:  # The main process finds the corrupt record too, and stops.
                outcome = None
            if outcome is None or record is NOT_READ:
                outcome = NeedsMainProcess("read")
            for waiter in waiters:
                waiter.resolve(outcome)

    def _on_stages(self, number: int, group: int | None, stages: WaitStages) -> None:
        """Note how the reads, or a group of writes, have waited. Their result follows."""
        if group is None:
            waiters = [*chain.from_iterable(self._sent_reads[number].waiters.values())]
        else:
            waiters = self._sent_writes[number].waiters[group]
        for waiter in waiters:
            cast("PendingRequest", waiter).remote_stages = stages

    def _on_query_result(self, number: int, result: object) -> None:
        self._queries.pop(number).resolve(result)

    def close(self) -> None:
        """Fail all pending and future requests, because the main process has exited."""
        self._is_closed = True
        stopping = Stopping(_STOPPING)
        unknown = CommitUnknown("the node stopped; whether the write was done is not known")
        for writes in self._sent_writes.values():
            writes.resolve(unknown)
        for writes in self._writes.take_unsent().values():
            writes.resolve(stopping)
        for reads in chain(self._reads.take_unsent().values(), self._sent_reads.values()):
            reads.resolve(stopping)
        for waiter in self._queries.values():
            waiter.resolve(stopping)
        self._sent_writes.clear()
        self._sent_reads.clear()
        self._queries.clear()
