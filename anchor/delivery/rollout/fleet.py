"""The keys of a rollout: statuses, attempts and turns. ``host.py`` describes their layout."""

from __future__ import annotations

import contextlib
import json
import os
import secrets
import threading
from dataclasses import asdict, dataclass, field, replace
from typing import TYPE_CHECKING, TypeVar

from anchor.client import ClientError, Key, Lock, Locked
from anchor.client.core.backoff import jittered
from anchor.client.core.lock_protocol import (
    RELEASE_SECONDS,
    RENEW_FRACTION,
    TTL_SECONDS,
    LockProtocol,
)
from anchor.client.core.responses import is_session_lost, is_transient
from anchor.client.core.retry import TimeBudget
from anchor.client.sync_io import run_sync

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from anchor.client import Client
    from anchor.client.core.sessions import Session
    from anchor.delivery.source import Input

TURN, HOSTS, ATTEMPTS = b"turn/", b"hosts/", b"attempts/"
CURRENT, WAITING, APPLYING, FAILED, HELD = "current", "waiting", "applying", "failed", "held"

_DIED = "the host died or lost contact during its turn"
_MAX_ERROR_CHARACTERS = 2000


@dataclass(frozen=True)
class Status:
    """What a running host reports."""

    host: str = ""
    state: str = WAITING
    revision: int = 0
    error: str = ""
    prefixes: dict[str, str] = field(default_factory=dict)
    attempt: str = ""
    process: str = ""


@dataclass(frozen=True)
class Attempt:
    """A change that a host is applying, or that has failed."""

    id: str = ""
    host: str = ""
    revision: int = 0
    prefixes: dict[str, str] = field(default_factory=dict)
    changed: list[str] = field(default_factory=list)
    content: str = ""
    good: int = 0
    error: str = ""

    @property
    def reason(self) -> str:
        """Why it failed, given that it did."""
        return self.error or _DIED

    def has_input(self, digests: Mapping[str, str]) -> bool:
        """Return whether these keys include the change, and agree in all shared prefixes."""
        shared = self.prefixes.keys() & digests.keys()
        is_equal = all(self.prefixes[each] == digests[each] for each in shared)
        return is_equal and not shared.isdisjoint(self.changed)


Record = TypeVar("Record", Status, Attempt)


def root_of(name: str) -> bytes:
    """Return the prefix of a rollout's keys."""
    return os.fsencode(name).rstrip(b"/") + b"/"


def encode(record: Status | Attempt) -> str:
    """Return the value of a record's key."""
    return json.dumps(asdict(record) | {"error": record.error[:_MAX_ERROR_CHARACTERS]})


def _decode(kind: type[Record], value: bytes) -> Record | None:
    """Return None for a value that no host wrote. A later release may add fields."""
    types = {name: type(default) for name, default in asdict(kind()).items()}
    with contextlib.suppress(ValueError, LookupError, TypeError, RecursionError):
        fields = json.loads(value)
        if all(type(fields[name]) is wanted for name, wanted in types.items()):
            return kind(**{name: fields[name] for name in types})
    return None


def read_hosts(client: Client, root: bytes, revision: int | None = None) -> list[Status]:
    """Return the statuses in the order of the hosts' names. Raises ClientError."""
    entries = client.items(root + HOSTS, revision=revision)
    return [status for entry in entries if (status := _decode(Status, entry.value))]


def read_attempts(client: Client, root: bytes, revision: int | None = None) -> list[Attempt]:
    """Return the attempts, with an error for those whose turn has ended. Raises ClientError."""
    entries = client.items(root + ATTEMPTS, revision=revision)
    attempts = []
    for entry in entries:
        if attempt := _decode(Attempt, entry.value):
            turn = client.entry(root + TURN + attempt.id.encode(), revision=entries.revision)
            attempts.append(attempt if turn else replace(attempt, error=attempt.reason))
    return attempts


class Turn(LockProtocol):
    """A place in the semaphore, which another thread can give up for good."""

    def __init__(self, client: Client, root: bytes, host: str, limit: int) -> None:
        queue = client._lock_queue(root + TURN.rstrip(b"/"))  # noqa: SLF001 - not for applications
        super().__init__(queue, os.fsencode(host), TTL_SECONDS, limit)
        self.is_canceled = False

    @property
    def id(self) -> str:
        """The last part of the queue key."""
        return self._key.removeprefix(self._queue.prefix).decode()

    def taken(self) -> Lock:
        """Return a context that waits for the turn. Entering it raises ClientError."""
        return Lock(self, None, None)

    def cancel(self) -> None:
        """Never join the queue again."""
        self.is_canceled = True

    def leave(self) -> None:
        """Leave the queue, so that the others need not wait for the session to expire."""
        run_sync(self.release())

    async def _enqueue(self) -> tuple[Session, int]:
        if self.is_canceled:
            raise Locked(None)
        return await super()._enqueue()


class Presence:
    """Keeps a host's status key current and alive, in a thread of its own.

    A new process takes over the key of its name, which a killed one may have left. If that one
    still runs, it continues as ``NAME#2``.
    """

    def __init__(self, client: Client, root: bytes, host: str) -> None:
        self.host = self._first_name = host
        self.revision = 0
        self.on_error: Callable[[ClientError], object] = lambda _: None
        self._client = client
        self._prefix = root + HOSTS
        self._status = Status(process=secrets.token_hex(8))
        self._session: Session | None = None
        self._has_joined = self._is_closed = False
        self._woken = threading.Event()

    def join(self) -> None:
        """Write the first status, unless that was done. Raises ClientError."""
        if not self._has_joined and not self._is_closed:
            self._publish()
            self._has_joined = True
            threading.Thread(target=self._run, daemon=True, name="presence").start()

    def update(self, state: str, keys: Input, error: str = "", attempt: str = "") -> None:
        """Report a state with regard to these keys. Only a difference is written."""
        process = self._status.process
        status = Status("", state, self.revision, error, keys.digests, attempt, process)
        if status != self._status:
            self._status = status
            self._woken.set()

    def close(self) -> None:
        """Delete the status. If that fails, it expires."""
        self._is_closed = True
        self._woken.set()
        if self._session:
            run_sync(self._session.close(TimeBudget.start(RELEASE_SECONDS)))

    def _run(self) -> None:
        reported = ""
        period = RENEW_FRACTION * TTL_SECONDS
        seconds = jittered(period)
        while True:
            self._woken.wait(seconds)
            self._woken.clear()
            if self._is_closed:
                return
            try:
                self._publish()
                reported, seconds = "", period
            except ClientError as error:
                seconds = jittered(period)
                if not is_transient(error) and str(error) != reported:
                    reported = str(error)
                    self.on_error(error)

    def _publish(self) -> None:
        previous = self._session
        self._session = session = self._renew()
        timeout = min(self._client.timeout, RELEASE_SECONDS)  # The next renewal must be in time.
        number = 1
        while True:
            key = self._prefix + os.fsencode(self.host)
            entry = self._client.entry(key, timeout=timeout)
            found = _decode(Status, entry.value) if entry else None
            if self._has_joined and found and found.process != self._status.process:
                number += 1
                self.host = f"{self._first_name}#{number}"
                continue
            value = encode(replace(self._status, host=self.host))
            if entry and entry.value == value.encode() and session is previous:
                return
            is_unchanged = Key(key).mod_revision == (entry.mod_revision if entry else 0)
            put = {**Key(key).put(value), "session": session.id}
            if self._client.txn([is_unchanged], [put], timeout=timeout).succeeded:
                return

    def _renew(self) -> Session:
        """Return the renewed session, or a new one if it was lost."""
        if self._session:
            try:
                run_sync(self._session.renew(TimeBudget.start(RELEASE_SECONDS)))
            except ClientError as error:
                if not is_session_lost(error):
                    raise
            else:
                return self._session
        if self._is_closed:
            raise ClientError("the host has left the rollout")
        return self._client._open_session(TTL_SECONDS, TimeBudget.start(RELEASE_SECONDS))  # noqa: SLF001 - not for applications
