"""Keeps the keys of all registrations of one client that have the same TTL, on one session.

The application only sets a ``DesiredState``. Each round renews the session. Unless the response
shows that the keys are unchanged, it reads them, and writes a difference on the condition that the
key has not changed since. Any failure is repaired by a later round.

1. A registration that becomes healthy takes over its key. After that, a key on another session is
   left alone, so two live registrations of one address do not fight.
2. A key that was written on the session is still checked after its registration is closed. A
   delayed request or a restore can bring it back, and it would be renewed with the others.
3. A session is abandoned if it may hold a key that cannot be removed, or if it may no longer be
   renewed because of one key's permission. The other keys move to a new one before it expires.
"""

from __future__ import annotations

import json
import logging
import math
import secrets
import threading
from collections import defaultdict, deque
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, NamedTuple

from anchor.client.clock import clock
from anchor.client.connections import JSON_CONTENT, Request, RetrySafety
from anchor.client.core.arguments import message_headers
from anchor.client.core.backoff import Delays, jittered
from anchor.client.core.fork_safety import reset_after_fork
from anchor.client.core.responses import (
    SESSION_LOST,
    is_overload,
    is_session_lost,
    is_transient,
    json_object,
    parsing,
)
from anchor.client.core.retry import TimeBudget
from anchor.client.core.sessions import Session, open_session
from anchor.client.entries import bytes_of
from anchor.client.errors import BadCredentials, ClientError, Refused
from anchor.client.transactions import Key, outcome_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from anchor.client.config.mirror import Runtime
    from anchor.client.core.retry import Caller

WAIT_SECONDS = 2.0
"""How long the application waits for the first attempt to register, and for a removal."""

ROUND_FRACTION, MAX_ROUND_SECONDS = 1 / 3, 5.0
MIN_ATTEMPT_SECONDS, MAX_ATTEMPT_SECONDS = 1.0, 2.5  # a new leader waits 3 s for overdue renewals
RETRY_SECONDS, RECHECK_SECONDS = 0.4, 0.05  # after the first error, and after a lost race
BATCH_KEYS = 128  # the limit of a transaction
MAX_CLOSED_KEYS = 1000  # beyond that, a new session is cheaper than checking them

_NUMBER_DIGITS = 16  # a key shows only this part of its session's ID

log = logging.getLogger("anchor.client")


@dataclass(frozen=True, eq=False)
class DesiredState:
    """The key's wanted value, or None. ``is_forced`` applies it once to another's key too."""

    value: bytes | None
    message: str = ""
    is_forced: bool = False
    is_last: bool = False


@dataclass(eq=False)
class Record:
    """The state of a registration. The application sets only ``desired``."""

    key: bytes
    on_error: Callable[[ClientError], object] | None
    desired: DesiredState
    tried: DesiredState | None = None  # the last desired state that was applied or refused
    applied: DesiredState | None = None
    session: str = ""  # of the last attempt to put the key
    is_held: bool = False
    mod_revision: int = 0  # of the key, when it last had the wanted value
    error: ClientError | None = None


class _Step(NamedTuple):
    """A record, the state that this round applies, and the revision at which it saw the key."""

    record: Record
    desired: DesiredState
    mod_revision: int = 0


class _Read(Request):
    """A transaction without writes."""

    @property
    def retry_safety(self) -> RetrySafety:
        return RetrySafety.SAFE


class RegistrationManager:
    """``keep`` and ``report`` run concurrently, and return when the last registration is gone."""

    def __init__(self, caller: Caller, runtime: Runtime, ttl_seconds: float) -> None:
        self.runtime = runtime
        self.is_ended = self.is_forked = False
        self.expires_at = -math.inf
        self._caller = caller
        self._ttl_seconds = ttl_seconds
        self._round_seconds = min(ROUND_FRACTION * ttl_seconds, MAX_ROUND_SECONDS)
        self._lock = threading.RLock()  # orders ``add`` and the end
        self._records: dict[Record, None] = {}
        self._writers: dict[bytes, Record] = {}  # the last record that tried to put each key
        self._session: Session | None = None
        self._own_numbers: deque[str] = deque(maxlen=100)  # of this session and earlier ones
        self._renew_at = self._check_at = -math.inf
        self._has_changes = self._is_overdue = False
        self._unreported: dict[Record, ClientError] = {}
        reset_after_fork(self)

    def forked(self) -> None:
        """Leave the keys to the parent process."""
        self.is_ended = self.is_forked = True

    def add(self, record: Record) -> bool:
        """Start keeping a key. Returns False if this manager has ended."""
        if self.is_forked:
            return False
        with self._lock:
            if self.is_ended:
                return False
            self._records[record] = None
        self.change(record, record.desired)
        return True

    def change(self, record: Record, desired: DesiredState) -> None:
        """Replace a record's desired state, unless it was the last."""
        if not record.desired.is_last and not self.is_ended:
            record.desired, self._has_changes = desired, True
            self.runtime.notify()

    def release(self, record: Record, message: str) -> None:
        """Remove a key for good. A removal that is still pending keeps its message."""
        old = record.desired
        is_pending = old.value is None and old is not record.applied and bool(old.message)
        message = old.message if is_pending else message
        self.change(record, DesiredState(None, message, is_pending and old.is_forced, is_last=True))

    def release_all(self, message: str) -> None:
        """Remove all keys for good."""
        for record in list(self._records):
            self.release(record, message)
        self._has_changes = True  # A canceled round may have left work.

    def has_released(self, record: Record) -> bool:
        """Return whether the record is gone, and the session too if no other needs it."""
        return self.is_ended or (record not in self._records and bool(self._records))

    async def wait_briefly(self, condition: Callable[[], object]) -> None:
        """Wait for the manager. In an outage only one caller waits, not each of hundreds."""
        if not self.is_ended and not await self.runtime.wait_until(
            lambda: condition() or self._is_overdue or self.is_ended, WAIT_SECONDS
        ):
            self._is_overdue = any(record.error for record in list(self._records))

    async def wait_until_ended(self, seconds: float) -> None:
        """Wait for the effect of ``release_all``."""
        await self.runtime.wait_until(lambda: self.is_ended, seconds)

    async def keep(self) -> None:
        """Run rounds, through any error.

        Retries slow down to the rate of normal rounds. Otherwise thousands of clients would keep an
        overloaded cluster from recovering. The first period, also after a failure, has a random
        length, so that hosts which start or recover together do not renew together.
        """
        delays = Delays(RETRY_SECONDS, self._round_seconds)
        is_first_period = True
        while not self.is_ended:
            await self.runtime.wait_until(lambda: self._has_changes, self._check_at - clock())
            self._has_changes = False
            try:
                await self._round()
                delays.reset()
                if is_first_period:
                    self._check_at = min(self._check_at, clock() + jittered(self._round_seconds))
                is_first_period = False
            except Exception as cause:  # noqa: BLE001 - a lack of memory must not end it for good
                error = cause if isinstance(cause, ClientError) else ClientError(repr(cause))
                self._check_at, is_first_period = -math.inf, True
                for record in list(self._records):
                    if record.desired.value is not None or record.desired is not record.applied:
                        self._set_error(record, error)
                self.runtime.notify()
                await self.runtime.wait_until(lambda: self._has_changes, self._delay(error, delays))
            if not self._records:
                await self._end()
            self.runtime.notify()

    def _delay(self, error: ClientError, delays: Delays) -> float:
        if is_overload(error) and self._session and clock() < self.expires_at:
            return self._renew_at - clock()  # The call has backed off, and renewals still work.
        return delays.next() if is_transient(error) else jittered(self._round_seconds, 0.5)

    async def report(self) -> None:
        """Call ``on_error``, apart from ``keep``, so that a slow callback costs no session."""
        while not self.is_ended:
            await self.runtime.wait_until(lambda: self._unreported or self.is_ended, math.inf)
            for record in list(self._unreported):
                error, name = self._unreported.pop(record), record.key.decode()
                if record.on_error is None:
                    log.warning("the registration %s is not being updated: %s", name, error)
                elif failure := await self.runtime.call(record.on_error, error):
                    log.error("a callback of the registration %s failed", name, exc_info=failure)

    async def _end(self) -> None:
        if session := self._session:  # Deleting it also defeats a put that is still on its way.
            self._abandon_session()
            await session.close(self._budget())
        with self._lock:
            self.is_ended = self.is_ended or not self._records

    async def _round(self) -> None:
        if len(self._writers) > len(self._records) + MAX_CLOSED_KEYS:
            self._abandon_session()
        records = list(self._records)
        started_at = clock()
        if is_full := started_at >= self._check_at:
            records += [record for record in self._writers.values() if record not in self._records]
        else:
            records = [record for record in records if record.desired is not record.tried]
        steps = []
        for step in [_Step(record, record.desired) for record in records]:
            if step.desired.value is not None or step.desired.is_forced or step.record.session:
                steps.append(step)
            else:
                self._finish(step, is_held=False)
        if is_full:
            needs_session = any(step.desired.value for step in steps)
            if needs_session and _are_intact(steps, await self._renew()):
                for step in steps:
                    step.record.error = None
                steps, self._is_overdue = [], False
            self._check_at = started_at + self._round_seconds
        steps.sort(key=lambda step: step.desired is step.record.tried)  # changes first
        await self._in_batches(self._reconcile, steps)

    async def _in_batches(
        self, send: Callable[[list[_Step]], Awaitable[None]], steps: list[_Step]
    ) -> None:
        """Send the steps. A refusal affects only the keys that cause it."""
        alone = [step for step in steps if _concerns_key(step.record.error)]
        others = [step for step in steps if not _concerns_key(step.record.error)]
        batches = deque(others[n : n + BATCH_KEYS] for n in range(0, len(others), BATCH_KEYS))
        batches.extend([step] for step in alone)
        while batches:
            batch = batches.popleft()
            if clock() >= self._renew_at and any(step.desired.value for step in batch):
                await self._renew()
            try:
                await send(batch)
            except Refused as error:
                if error.code.removeprefix("key_") in SESSION_LOST:
                    self._abandon_session()
                elif not _concerns_key(error):
                    raise
                elif half := len(batch) // 2:
                    batches += batch[:half], batch[half:]
                else:
                    self._refuse(batch[0], error)
            self._is_overdue = False

    async def _reconcile(self, steps: list[_Step]) -> None:
        body = json.dumps({"then": [Key(step.record.key).get() for step in steps]}).encode()
        request = _Read("POST", "/txn", body, JSON_CONTENT)
        response = await self._caller.call(request, self._budget())
        writes: dict[tuple[bool, str], list[_Step]] = defaultdict(list)
        with parsing(response):
            for step, found in zip(steps, json_object(response)["results"], strict=True):
                if self._needs_write(step, found):
                    seen = step._replace(mod_revision=found.get("mod_revision", 0))
                    writes[step.desired.value is not None, step.desired.message].append(seen)
        for kind in sorted(writes):  # removals first
            await self._in_batches(self._write, writes[kind])

    def _needs_write(self, step: _Step, found: dict[str, Any]) -> bool:
        """Compare the desired state with the result of a get, and finish the step if they agree."""
        record, desired, _ = step
        exists, number = found["value"] is not None, (found.get("ends") or {}).get("session")
        is_own = number in self._own_numbers and self._writers.get(record.key) is record
        is_forced = desired.is_forced and desired is not record.applied
        if desired.value is None:
            if exists and (is_own or is_forced or (record.is_held and not number)):
                return True
            self._finish(step, is_held=False)
        elif is_own and number == self._session_id[:_NUMBER_DIGITS]:
            if bytes_of(found["value"], found.get("encoding", "utf-8")) != desired.value:
                return True
            record.mod_revision = found["mod_revision"]
            self._finish(step, is_held=True)
        elif is_own or is_forced or not number:
            record.is_held &= exists
            return True
        else:
            record.is_held = False
            detail = "another registration has taken over this address; waiting until it is gone"
            self._set_error(record, Refused("displaced", detail, 409))
        return False

    async def _write(self, steps: list[_Step]) -> None:
        conditions, operations = [], []
        for record, desired, mod_revision in steps:
            key = Key(record.key)
            conditions.append(key.mod_revision == mod_revision)
            if desired.value is None:
                operations.append(key.delete())
            else:
                operations.append({**key.put(desired.value), "session": self._session_id})
                record.session, self._writers[record.key] = self._session_id, record
        body = json.dumps({"if": conditions, "then": operations}).encode()
        headers = JSON_CONTENT | message_headers(steps[0].desired.message)
        request = Request("POST", "/txn", body, headers | {"Idempotency-Key": secrets.token_hex()})
        outcome = outcome_of(await self._caller.call(request, self._budget()))
        if outcome.succeeded:
            for step in steps:
                step.record.mod_revision = outcome.revision
                self._finish(step, is_held=step.desired.value is not None)
        else:
            self._check_soon()

    def _finish(self, step: _Step, *, is_held: bool) -> None:
        record, desired, _ = step
        record.is_held, record.error = is_held, None
        record.tried = record.applied = desired
        if desired.is_last:
            self._records.pop(record, None)

    def _refuse(self, step: _Step, error: Refused) -> None:
        record, desired, _ = step
        self._set_error(record, error)
        record.tried = desired
        record.is_held &= record.session == self._session_id and error.status != 403
        if desired.is_last:
            self._records.pop(record, None)
        if desired.value is None and self._session and record.session == self._session_id:
            self._abandon_session()

    def _set_error(self, record: Record, error: ClientError) -> None:
        if record.error is None or _kind(record.error) != _kind(error):
            self._unreported[record] = error
        record.error = error

    async def _renew(self) -> object:
        """Renew the session and return the revisions of its keys, or else open one."""
        started_at, revisions = clock(), None
        if self._session:
            try:
                revisions = await self._session.renew(self._budget())
            except Refused as error:
                if not is_session_lost(error) and error.status != 403:
                    raise
                self._abandon_session()
                for record in list(self._records):
                    record.is_held &= error.status == 403 or record.desired.value is None
        if not self._session:
            self._session = await open_session(self._caller, self._ttl_seconds, self._budget())
            self._own_numbers.append(self._session_id[:_NUMBER_DIGITS])
        self._renew_at = started_at + self._round_seconds
        self.expires_at = started_at + self._ttl_seconds
        return revisions

    @property
    def _session_id(self) -> str:
        return self._session.id if self._session else ""

    def _abandon_session(self) -> None:
        self._session, self._renew_at = None, -math.inf
        self._check_soon()
        self._writers = {key: each for key, each in self._writers.items() if each in self._records}

    def _check_soon(self) -> None:
        self._check_at = min(self._check_at, clock() + RECHECK_SECONDS)

    def _budget(self) -> TimeBudget:
        seconds = min(max(self._ttl_seconds / 3, MIN_ATTEMPT_SECONDS), MAX_ATTEMPT_SECONDS)
        renew_at = max(self._renew_at, clock() + self._round_seconds / 2)
        return replace(TimeBudget.start(seconds, 0.0), renew_at=renew_at)


def _are_intact(steps: list[_Step], revisions: object) -> bool:
    """Return whether all steps are applied, and the session has exactly the keys they wrote."""
    wanted = [step.record for step in steps if step.desired.value]
    wanted.sort(key=lambda record: record.key)
    return (
        all(step.desired is step.record.applied for step in steps)
        and all(record.is_held for record in wanted)
        and revisions == [record.mod_revision for record in wanted]
    )


def _concerns_key(error: ClientError | None) -> bool:
    """Return whether a request for other keys could succeed in spite of this error."""
    if not isinstance(error, Refused) or error.code == "displaced":
        return False
    return error.code == "quota_exceeded" or error.status in {400, 403, 409, 413, 414}


def _kind(error: ClientError) -> object:
    """Return what repetitions of an error have in common. An outage has many forms."""
    if is_transient(error) and not _concerns_key(error):
        return isinstance(error, BadCredentials)
    return getattr(error, "code", None)
