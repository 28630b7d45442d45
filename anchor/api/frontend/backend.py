"""What the owner does for its front processes: their batches, and connections that they pass on."""

from __future__ import annotations

import logging
import time
from functools import partial
from typing import TYPE_CHECKING, Any, cast

import gevent
from gevent import get_hub, socket

from anchor.api.auth.authorized_store import AuthorizedStore
from anchor.api.frontend.remote_store import (
    ACCESS,
    ASK,
    CONSISTENCIES,
    DONE,
    FOUND,
    NOT_READ,
    READ,
    STATE,
    TOLD,
    WRITE,
)
from anchor.api.ipc.channel import Channel
from anchor.api.ipc.errors import encode_error
from anchor.api.ipc.fd_passing import HandoffSocket, receive_files
from anchor.fsm import REPLAYED, Expiry, keys_written
from anchor.node.consistency import Consistency
from anchor.replica.errors import DiskFull, NodeError, PermissionsChanged, QuotaExceeded
from anchor.system import aligned_timers

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.api.frontend.dispatch import MainDispatcher
    from anchor.api.server.dispatch import Dispatcher
    from anchor.api.store import Store
    from anchor.fsm import ResultFields
    from anchor.node.requests.batched import Outcome, Together

_log = logging.getLogger("anchor.api")

STATE_SECONDS = 0.2  # how old what a front process knows of the node may be, if it asks nothing
MAX_BATCH_BYTES = 4 << 20  # of the records in the response to one batch of reads
_KEYS_PER_LOOKUP = 16
_CHANGED = encode_error(PermissionsChanged("rights have changed meanwhile; nothing was written"))
_OF_SOME = DiskFull, QuotaExceeded  # errors that others of a group may not meet: deletions
_BROKEN = NodeError("something went wrong here; the node's log says what")


class Fronts:
    """All front processes. What they pass on came by the listener."""

    def __init__(self, store: Store, conversations: Dispatcher, listener: socket.socket) -> None:
        self._judges = isinstance(store, AuthorizedStore)
        self._node = store.node if isinstance(store, AuthorizedStore) else store
        self._conversations = cast("MainDispatcher", conversations)
        self._listener = listener
        self._open: set[Front] = set()

    @property
    def are_there(self) -> bool:
        """Whether there are any now."""
        return bool(self._open)

    def listen(self, door_file: int) -> None:
        """Take front processes in as they come to this socket, for ever."""
        door = socket.socket(fileno=door_file)
        while True:
            message, files = receive_files(door)
            if not message:
                return
            gevent.spawn(self._serve, *files)

    def _serve(self, channel_file: int, passage_file: int) -> None:
        channel = Channel(socket.socket(fileno=channel_file))
        passage = HandoffSocket(socket.socket(fileno=passage_file))
        front = Front(self._node, channel, judges=self._judges)
        taking = gevent.spawn(self._take_all, passage)
        self._open.add(front)
        try:
            front.answer()
            channel.listen(front.hear)
        except Exception as error:  # noqa: BLE001 - one of them must not harm the others
            _log.error("a front process was not understood: %r", error, exc_info=error)
        finally:
            self._open.discard(front)
            taking.kill()
            channel.close()
            passage.close()

    def _take_all(self, passage: HandoffSocket) -> None:
        while (passed := passage.receive()) is not None:
            gevent.spawn(self._conversations.take_over, self._listener, passed, passage)

    def end_relays(self) -> None:
        """End encrypted connections on which nothing is asked: front processes wait for that."""
        self._conversations.close_idle_relays()

    def keep_telling(self) -> None:
        """Tell all of them how the node is, where they do not ask; for ever."""
        while True:
            gevent.sleep(aligned_timers.until(STATE_SECONDS))
            for front in self._open:
                front.answer()


class _Writes:
    """The writes of one message: answers each group of them."""

    __slots__ = ("_front", "_groups", "_number", "began", "timeout_seconds")

    def __init__(
        self, front: Front, number: int, groups: list[list[bytes]], timeout_seconds: float
    ) -> None:
        self._front = front
        self._number = number
        self._groups = groups
        self.began = time.monotonic()
        self.timeout_seconds = timeout_seconds

    def resolve(self, group: int, outcome: Outcome) -> None:
        """Answer a group soon."""
        commands = self._groups[group]
        if isinstance(outcome, _OF_SOME) and len(commands) > 1:
            self.ask_one_by_one(group)
            return
        error = outcome if isinstance(outcome, NodeError) else None
        self._front.count_writes(self.began, len(commands), error)
        answers = (
            [encode_error(outcome)] * len(commands) if isinstance(outcome, NodeError) else outcome
        )
        self._front.wrote((self._number, group, 0, answers))

    def refuse(self, why: tuple[str, str]) -> None:
        """Answer this to all."""
        for group, commands in enumerate(self._groups):
            self._front.wrote((self._number, group, 0, [why] * len(commands)))

    def ask_all_one_by_one(self) -> None:
        """Ask as if nobody had gathered them."""
        for group in range(len(self._groups)):
            self.ask_one_by_one(group)

    def ask_one_by_one(self, group: int) -> None:
        """Do so with a group."""
        commands = self._groups[group]
        for place, (command, key) in enumerate(zip(commands, keys_written(commands), strict=True)):
            gevent.spawn(self._ask, group, place, command, key)

    def _ask(self, group: int, place: int, command: bytes, key: bytes) -> None:
        outcome = self._front.write_one(command, key, self.timeout_seconds)
        self._front.wrote((self._number, group, place, [outcome]))


class Front:
    """One front process."""

    def __init__(self, node: Store, channel: Channel, *, judges: bool) -> None:
        self._node = node
        # Stores of tests have none: then each request is asked for by itself.
        self._together: Together | None = getattr(node, "together", None)
        self._channel = channel
        self._judges = judges
        self._state: tuple[Any, ...] = ()
        self._access_version = 0
        self._wrote: list[tuple[Any, ...]] = []  # what became of writes
        self._found: list[tuple[int, list[bytes], float]] = []  # reads that may be answered
        self._failed: list[tuple[int, NodeError]] = []  # and such that failed
        self._answers_soon = False
        self._hears: dict[int, Callable[..., None]] = {
            WRITE: self._write,
            READ: self._read,
            ASK: self._ask,
        }

    def hear(self, kind: int, *said: Any) -> None:  # noqa: ANN401 - each kind has its own
        """Take in what it says."""
        self._hears[kind](*said)

    # ----------------------------------------------------------------- writes

    def _write(
        self, number: int, version: int, timeout_seconds: float, groups: list[list[bytes]]
    ) -> None:
        writes, together = _Writes(self, number, groups, timeout_seconds), self._together
        if version != self._node.access_records.access_version:
            writes.refuse(_CHANGED)
        elif together is None or not together.write(
            groups, writes.began + timeout_seconds, writes.resolve
        ):
            writes.ask_all_one_by_one()

    def write_one(
        self, command: bytes, key: bytes, timeout_seconds: float
    ) -> ResultFields | tuple[str, str]:
        """Have one written as if it had come by itself."""
        outcome = self._outcome_of(partial(self._node.write, command, key, timeout_seconds))
        if isinstance(outcome, NodeError):
            return encode_error(outcome)
        existed, create_index, mod_index, version, status, replayed, revision, counts = outcome
        flags = status << 1 | existed | (REPLAYED if replayed else 0)
        return flags, create_index, mod_index, version, revision, counts

    def count_writes(self, began: float, times: int, error: NodeError | None) -> None:
        """Count those that nobody else counts."""
        assert self._together is not None  # noqa: S101 - narrows the type: it did them
        self._together.count_writes(began, times, error)

    def wrote(self, answer: tuple[Any, ...]) -> None:
        """Send this at the end of the hub's turn."""
        self._wrote.append(answer)
        self._answer_soon()

    def _outcome_of(self, ask: Callable[[], Any]) -> Any:  # noqa: ANN401 - what the node answers
        try:
            return ask()
        except NodeError as error:
            return error
        except Exception as error:  # noqa: BLE001 - as where it has no front process
            _log.error("a request failed unexpectedly: %r", error, exc_info=error)
            return _BROKEN

    # ----------------------------------------------------------------- reads

    def _read(self, number: int, place: int, timeout: float, keys: list[bytes]) -> None:
        consistency, began = CONSISTENCIES[place], time.monotonic()

        def answer(error: NodeError | None) -> None:
            if error is None:
                self._found.append((number, keys, began))
            else:
                self._failed.append((number, error))
            self._answer_soon()

        together = self._together
        if together is None or not together.read(consistency, began + timeout, answer):
            gevent.spawn(self._read_slowly, number, place, timeout, keys)

    def _read_slowly(self, number: int, place: int, timeout: float, keys: list[bytes]) -> None:
        """Have keys read as if nobody had gathered them: as they are once the first may be read."""
        records: list[tuple[Any, ...] | bool | None] = []
        size = 0
        for key, consistency in [(keys[0], CONSISTENCIES[place])] + [
            (key, Consistency.STALE) for key in keys
        ]:
            if size > MAX_BATCH_BYTES:
                records.append(NOT_READ)
                continue
            found = self._outcome_of(partial(self._node.read, key, consistency, timeout))
            if isinstance(found, NodeError):
                self._failed.append((number, found))
                self._answer_soon()
                return
            size += len(found.value) if found else 0
            ending = found and found.ending and tuple(found.ending)
            records.append(None if found is None else (*found[:-1], ending))
        self.answer()  # and nothing has changed since the first stale one
        self._channel.send((FOUND, number, records[1:]))

    # ----------------------------------------------------------------- anything else

    def _ask(self, number: int, name: str, argument: Any) -> None:  # noqa: ANN401 - as it has it
        gevent.spawn(self._tell, number, name, argument)

    def _tell(self, number: int, name: str, argument: Any) -> None:  # noqa: ANN401 - the same
        answer: object
        if name == "session":
            known = self._node.session(argument)
            answer = None if known is None else tuple(known)
        else:
            answer = self._node.seconds_left(Expiry(*argument))
        self._channel.send((TOLD, number, answer))

    # ----------------------------------------------------------------- answers

    def _answer_soon(self) -> None:
        if not self._answers_soon:
            self._answers_soon = True
            get_hub().loop.run_callback(self.answer)

    def answer(self) -> None:
        """Say what there is to say: first how the node is, then what depends on it."""
        self._answers_soon = False
        self._tell_state()
        say, together = self._channel.send, self._together
        wrote, self._wrote = self._wrote, []
        for answer in wrote:
            say((DONE, *answer))
        found, self._found = self._found, []
        for number, keys, began in found:
            assert together is not None  # noqa: S101 - narrows the type: it said so
            try:
                say((FOUND, number, _records_within_limit(together, keys)))
            except NodeError as error:
                self._failed.append((number, error))
            together.count_reads(began, len(keys))
        failed, self._failed = self._failed, []
        for number, why in failed:
            say((FOUND, number, encode_error(why)))
        self._channel.flush()

    def _tell_state(self) -> None:
        node = self._node
        records = node.access_records
        if records.access_version != self._access_version:
            self._access_version = records.access_version
            self._channel.send((ACCESS, self._access_version, dict(records.access())))
        state = (
            node.applied_index, node.revision, node.leader_id, node.term, node.compacted,
            node.speaks_sessions, node.speaks_history, node.cluster_id, node.member_id,
            self._judges,
        )  # fmt: skip
        if state != self._state:
            self._state = state
            self._channel.send((STATE, *state))


def _records_within_limit(together: Together, keys: list[bytes]) -> list[bytes | bool | None]:
    """Read a batch until it has ``MAX_BATCH_BYTES``; the remaining keys are ``NOT_READ``."""
    records: list[bytes | bool | None] = []
    size = 0
    for start in range(0, len(keys), _KEYS_PER_LOOKUP):
        for record in together.get(keys[start : start + _KEYS_PER_LOOKUP]):
            records.append(record)
            size += len(record) if record else 0
            if size > MAX_BATCH_BYTES:
                return records + [NOT_READ] * (len(keys) - len(records))
    return records
