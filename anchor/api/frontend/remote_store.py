"""The node as a front process sees it: what single keys need of it, gathered into batches."""

from __future__ import annotations

from itertools import chain, islice
from typing import TYPE_CHECKING, Any, NoReturn

from anchor.api.frontend.batcher import Batcher
from anchor.api.frontend.batches import ReadBatch, WriteBatch
from anchor.api.ipc.errors import decode_error
from anchor.fsm import Expiry, KeyValue, SessionInfo, decode_value, result_from_fields
from anchor.node.consistency import Consistency
from anchor.node.sync import Waiter, answered, hurry_if_alone
from anchor.replica.errors import CommitUnknown, PermissionsChanged, Stopping

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from anchor.api.ipc.channel import Channel
    from anchor.fsm import Result, ResultFields
    from anchor.replica.writes import Pending

WRITE, READ, ASK = range(3)
"""What a front process says; the first thing after that is the message's number."""
STATE, ACCESS, DONE, FOUND, TOLD = range(5)
"""What the owner says: how the node is, who may do what, and answers by these numbers."""

NOT_READ = False
"""Stands for a record that did not fit into its batch. The owner serves that request itself."""

CONSISTENCIES = tuple(Consistency)
_PLACES = {consistency: place for place, consistency in enumerate(CONSISTENCIES)}


class Elsewhere(Exception):  # noqa: N818 - named for what it is
    """The owner has to do this, from the beginning. Nothing was written."""


class Records:
    """The access records, as the owner told them last."""

    def __init__(self) -> None:
        self.access_version = 0
        self._records: Mapping[bytes, bytes] = {}

    def access(self) -> Mapping[bytes, bytes]:
        """Give all of them by their names."""
        return self._records

    def change(self, version: int, records: Mapping[bytes, bytes]) -> None:
        """Take new ones."""
        self._records = records
        self.access_version = version


class FrontStore:
    """As much of an :class:`anchor.api.store.Store` as single keys need.

    Whatever else is asked of it raises Elsewhere.
    """

    def __init__(self, channel: Channel) -> None:
        self._channel = channel
        self.access_records = Records()
        self.when_rights_change: list[Callable[[], None]] = []
        self.events = self.watches = None  # nothing that is answered here needs them
        self.cluster_id = self.member_id = ""
        self.leader_id: str | None = None
        self.term = self.applied_index = self.revision = self.compacted = 0
        self.speaks_sessions = self.speaks_history = False
        self.judges = False  # its callers
        self.when_told: Callable[[], None] = lambda: None  # how the node is
        self._last_number = 0
        self._writes = Batcher(WriteBatch, self._send_writes)
        self._reads = Batcher(ReadBatch, self._send_reads)
        self._written: dict[int, WriteBatch] = {}  # what has left, by its number
        self._read: dict[int, ReadBatch] = {}
        self._asked: dict[int, Waiter] = {}
        self._is_over = False
        self.revision_read = 0  # that the last read was as of
        self.serves_one = False  # client: nobody else was answered together with it
        self.greenlets_answered = 0  # so far
        self._heard = self._state, self._access, self._done, self._found, self._told

    def __getattr__(self, name: str) -> NoReturn:
        """Let the owner do what this cannot."""
        raise Elsewhere(name)

    # ----------------------------------------------------------------- what is asked

    def write(self, command: bytes, key: bytes | None, timeout_seconds: float) -> Result:
        """Have one serialized command applied, which writes a key; raises a NodeError."""
        if key is None:
            raise Elsewhere("write")
        self._check()
        waiter = Waiter(0)
        self._writes.add(waiter, timeout_seconds, key, command)
        result: Result = waiter.wait()
        return result

    def read(self, key: bytes, consistency: Consistency, timeout_seconds: float) -> KeyValue | None:
        """Read a key as fresh as asked; None where it is not there. Raises a NodeError."""
        self._check()
        waiter = Waiter(0)
        self._reads.add(waiter, (consistency, timeout_seconds), key)
        record: bytes | tuple[Any, ...] | bool | None
        # The owner may have said more meanwhile: then the state is newer than the record.
        record, self.revision_read = waiter.wait()
        if isinstance(record, bytes):
            return decode_value(record)
        if record is None:
            return None
        if isinstance(record, bool):
            raise Elsewhere("read")
        *fields, ending = record
        return KeyValue._make((*fields, None if ending is None else Expiry(*ending)))

    def write_for(
        self, waiter: Pending, command: bytes, key: bytes, timeout_seconds: float
    ) -> bool:
        """Do what ``write`` does for somebody who is told the result; False if it is over."""
        if not self._is_over:
            self._writes.add(waiter, timeout_seconds, key, command)
        return not self._is_over

    def read_for(
        self, waiter: Pending, key: bytes, consistency: Consistency, timeout_seconds: float
    ) -> bool:
        """Do what ``read`` does for somebody who is told the record; False if it is over."""
        if not self._is_over:
            self._reads.add(waiter, (consistency, timeout_seconds), key)
        return not self._is_over

    def session(self, number: int) -> SessionInfo | None:
        """Give the session that has this number."""
        found = self._ask("session", number)
        return None if found is None else SessionInfo(*found)

    def seconds_left(self, ending: Expiry) -> float:
        """Say in about how many seconds a key that has this ends."""
        left: float = self._ask("seconds_left", tuple(ending))
        return left

    def _ask(self, name: str, argument: object) -> Any:  # noqa: ANN401 - as the node has it
        self._check()
        number, waiter = self._next_number(), Waiter(0)
        self._asked[number] = waiter
        self._channel.send((ASK, number, name, argument))
        return waiter.wait()

    # ----------------------------------------------------------------- how it leaves

    def _check(self) -> None:
        if self._is_over:
            raise Stopping("the node is stopping; nothing was done")

    def _next_number(self) -> int:
        self._last_number += 1
        return self._last_number

    def _send_writes(self, timeout_seconds: float, writes: WriteBatch) -> None:
        version, number = self.access_records.access_version, self._next_number()
        writes.remaining = writes.count
        self._written[number] = writes
        self._channel.send((WRITE, number, version, timeout_seconds, writes.commands))
        self._channel.flush()

    def _send_reads(self, kind: tuple[Consistency, float], reads: ReadBatch) -> None:
        consistency, timeout_seconds = kind
        number = self._next_number()
        self._read[number] = reads
        self._channel.send((READ, number, _PLACES[consistency], timeout_seconds, [*reads.waiters]))
        self._channel.flush()

    # ----------------------------------------------------------------- what is heard

    def hear(self, kind: int, *said: Any) -> None:  # noqa: ANN401 - each kind has its own
        """Take in what the owner says."""
        self._heard[kind](*said)

    def _state(self, *state: Any) -> None:  # noqa: ANN401 - see ``state_of``
        (
            self.applied_index, self.revision, self.leader_id, self.term, self.compacted,
            self.speaks_sessions, self.speaks_history, self.cluster_id, self.member_id,
            self.judges,
        ) = state  # fmt: skip
        self.when_told()

    def _access(self, version: int, records: Mapping[bytes, bytes]) -> None:
        """Take new access records. What gathers was judged by the old ones: have it judged anew."""
        for writes in self._writes.take_unsent().values():
            writes.resolve(PermissionsChanged("rights have changed meanwhile; nothing was written"))
        self.access_records.change(version, records)

    def _done(
        self, number: int, group: int, place: int, outcomes: list[ResultFields | tuple[str, str]]
    ) -> None:
        """Writes of a group, from this place on, were done, or were not."""
        writes = self._written[number]
        writes.remaining -= len(outcomes)
        if not writes.remaining:
            del self._written[number]
            self._writes.completed(writes)
        waiters = writes.waiters[group]
        for waiter, outcome in zip(islice(waiters, place, None), outcomes, strict=False):
            is_result = len(outcome) > 2
            waiter.resolve(result_from_fields(outcome) if is_result else decode_error(outcome))  # type: ignore[arg-type]
        self._hurry()

    def _found(self, number: int, records: list[bytes | None] | tuple[str, str]) -> None:
        """A batch of reads was answered."""
        reads = self._read.pop(number)
        self._reads.completed(reads)
        if isinstance(records, tuple):
            reads.resolve(decode_error(records))
        else:
            for waiters, record in zip(reads.waiters.values(), records, strict=True):
                for waiter in waiters:
                    waiter.resolve((record, self.revision))
        self._hurry()

    def _hurry(self) -> None:
        if answered:
            self.serves_one = len(answered) == 1
            self.greenlets_answered += len(answered)
            hurry_if_alone()

    def _told(self, number: int, answer: object) -> None:
        self._asked.pop(number).resolve(answer)

    def end(self) -> None:
        """Answer all who wait, as the owner is gone; nothing can be asked any more."""
        self._is_over = True
        nothing = Stopping("the node is stopping; nothing was done")
        unknown = CommitUnknown("the node stopped; whether the write was done is not known")
        for writes in self._written.values():
            writes.resolve(unknown)
        for writes in self._writes.take_unsent().values():
            writes.resolve(nothing)
        for reads in chain(self._reads.take_unsent().values(), self._read.values()):
            reads.resolve(nothing)
        for waiter in self._asked.values():
            waiter.resolve(nothing)
        self._written.clear()
        self._read.clear()
        self._asked.clear()
