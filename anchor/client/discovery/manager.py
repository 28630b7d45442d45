"""Keeps the keys of all registrations of one client that have the same TTL, on one session.

The application only sets a ``DesiredState``. Each round renews the session. Unless the response
shows that the keys are unchanged, it reads them, and writes a difference on the condition that the
key has not changed since. Any failure is repaired by a later round. A new registration saves the
read: it expects its keys to be absent, and the same transaction reads them if they are not.

1. A registration that becomes healthy takes over its key. After that, a key on another session is
   left alone, so two live registrations of one address do not fight.
2. A key that was written on the session is still checked after its registration is closed. A
   delayed request or a restore can bring it back, and it would be renewed with the others.
3. A session is abandoned if it may hold a key that cannot be removed, or if it may no longer be
   renewed because of one key's permission. The other keys move to a new one before it expires.
4. If the state keys are refused, for lack of permission or space, the instance's key is kept alone.
"""

from __future__ import annotations

import json
import logging
import math
import secrets
import threading
from collections import defaultdict, deque
from dataclasses import replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from anchor.client.clock import clock
from anchor.client.core.backoff import Delays, jittered
from anchor.client.core.retry import TimeBudget
from anchor.client.core.sessions import Session, open_session
from anchor.client.discovery.plan import (
    NUMBER_DIGITS,
    DesiredState,
    Plan,
    RegistrationState,
    StoredKey,
)
from anchor.client.errors import BadCredentials, ClientError, Refused
from anchor.client.http.arguments import message_headers
from anchor.client.http.connections import JSON_CONTENT, ReadOnlyRequest, Request
from anchor.client.http.fork_safety import reset_after_fork
from anchor.client.http.responses import (
    SESSION_LOST,
    is_overload,
    is_session_lost,
    is_transient,
    json_object,
    parsing,
)
from anchor.client.transactions import Key, outcome_of
from anchor.conventions.instance_states import LOST, REFRESH_SECONDS, state_keys, state_prefix

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from anchor.client.config.mirror import Runtime
    from anchor.client.core.retry import Caller
    from anchor.client.http.connections import Response
    from anchor.client.transactions import Json

WAIT_SECONDS = 2.0
"""How long the application waits for the first attempt to register, and for a removal."""

ROUND_FRACTION, MAX_ROUND_SECONDS = 1 / 3, 5.0
MIN_ATTEMPT_SECONDS, MAX_ATTEMPT_SECONDS = 1.0, 2.5  # a new leader waits 3 s for overdue renewals
RETRY_SECONDS, RECHECK_SECONDS = 0.4, 0.05  # after the first error, and after a lost race
REREAD_SECONDS = 60.0  # finds space in a full cluster, or a maintenance key deleted by hand
BATCH_KEYS = 128  # the limit of a transaction
BATCH_STEPS = BATCH_KEYS // 4  # each has four keys
MAX_CLOSED_KEYS = 1000  # beyond that, a new session is cheaper than checking them

_DISPLACED = "another registration has taken over this address; waiting until it is gone"

log = logging.getLogger("anchor.client")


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
        self._states: dict[RegistrationState, None] = {}
        self._writers: dict[bytes, RegistrationState] = {}  # the last to try to put each key
        self._session: Session | None = None
        self._own_numbers: deque[str] = deque(maxlen=100)  # of this session and earlier ones
        self._renew_at = self._check_at = -math.inf
        self._has_changes = self._is_overdue = False
        self._unreported: dict[RegistrationState, ClientError] = {}
        self._warnings: deque[str] = deque()
        self._warned_prefixes: set[bytes] = set()
        reset_after_fork(self)

    def forked(self) -> None:
        """Leave the keys to the parent process."""
        self.is_ended = self.is_forked = True

    def add(self, state: RegistrationState) -> bool:
        """Start keeping a key. Returns False if this manager has ended."""
        if self.is_forked:
            return False
        with self._lock:
            if self.is_ended:
                return False
            self._states[state] = None
        self.change(state, state.desired)
        return True

    def change(self, state: RegistrationState, desired: DesiredState) -> None:
        """Replace a registration's desired state, unless it was the last."""
        if not state.desired.is_last and not self.is_ended:
            state.desired, self._has_changes = desired, True
            self.runtime.notify()

    def release(self, state: RegistrationState, message: str, *, is_crash: bool = False) -> None:
        """Remove a key for good. A removal that is still pending keeps its message."""
        old, record = state.desired, None
        if is_crash and old.record:
            record = replace(old.record, state=LOST, since=datetime.now(UTC), output=message)
        is_pending = old.value is None and old is not state.applied and bool(old.message)
        message = old.message if is_pending else message
        is_forced = is_pending and old.is_forced
        self.change(state, DesiredState(None, message, is_forced, is_last=True, record=record))

    def release_all(self, message: str, *, is_crash: bool = False) -> None:
        """Remove all keys for good."""
        for state in list(self._states):
            self.release(state, message, is_crash=is_crash)
        self._has_changes = True  # A canceled round may have left work.

    def has_released(self, state: RegistrationState) -> bool:
        """Return whether the registration is gone, and the session too if no other needs it."""
        return self.is_ended or (state not in self._states and bool(self._states))

    async def wait_briefly(self, condition: Callable[[], object]) -> None:
        """Wait for the manager. In an outage only one caller waits, not each of hundreds."""
        if not self.is_ended and not await self.runtime.wait_until(
            lambda: condition() or self._is_overdue or self.is_ended, WAIT_SECONDS
        ):
            self._is_overdue = any(state.error for state in list(self._states))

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
                for state in list(self._states):
                    if state.desired.value is not None or state.desired is not state.applied:
                        self._set_error(state, error)
                self.runtime.notify()
                await self.runtime.wait_until(lambda: self._has_changes, self._delay(error, delays))
            if not self._states:
                await self._end()
            self.runtime.notify()

    def _delay(self, error: ClientError, delays: Delays) -> float:
        if is_overload(error) and self._session and clock() < self.expires_at:
            return self._renew_at - clock()  # The call has backed off, and renewals still work.
        return delays.next() if is_transient(error) else jittered(self._round_seconds, 0.5)

    async def report(self) -> None:
        """Call ``on_error``, apart from ``keep``, so that a slow callback costs no session."""
        while not self.is_ended:
            await self.runtime.wait_until(
                lambda: self._unreported or self._warnings or self.is_ended, math.inf
            )
            while self._warnings:
                log.warning("%s", self._warnings.popleft())
            for state in list(self._unreported):
                error, name = self._unreported.pop(state), state.key.decode()
                if state.on_error is None:
                    log.warning("the registration %s is not being updated: %s", name, error)
                elif failure := await self.runtime.call(state.on_error, error):
                    log.error("a callback of the registration %s failed", name, exc_info=failure)

    async def _end(self) -> None:
        if session := self._session:  # Deleting it also defeats a put that is still on its way.
            self._abandon_session()
            await session.close(self._budget())
        with self._lock:
            self.is_ended = self.is_ended or not self._states

    async def _round(self) -> None:
        if len(self._writers) > len(self._states) + MAX_CLOSED_KEYS:
            self._abandon_session()
        states = list(self._states)
        started_at = clock()
        if is_full := started_at >= self._check_at:
            states += [state for state in self._writers.values() if state not in self._states]
        else:
            states = [state for state in states if state.desired is not state.tried]
        plans = []
        for plan in [Plan(state, state.desired) for state in states]:
            state, desired = plan.state, plan.desired
            if desired is not state.tried or started_at >= state.read_at:
                state.states_refusal = None
            if desired.value or desired.record or desired.is_forced or state.session:
                plans.append(plan)
            else:
                self._finish(plan)
        if is_full:
            needs_session = any(plan.needs_session for plan in plans)
            if needs_session and _are_intact(plans, await self._renew(), started_at):
                for plan in plans:
                    plan.state.error = None
                plans, self._is_overdue = [], False
            self._check_at = started_at + self._round_seconds
        plans.sort(key=lambda plan: plan.desired is plan.state.tried)  # changes first
        await self._in_batches(self._reconcile, plans)

    async def _in_batches(
        self, send: Callable[[list[Plan]], Awaitable[None]], plans: list[Plan]
    ) -> None:
        """Send the plans. A refusal affects only the keys that cause it."""
        alone = [plan for plan in plans if _concerns_key(plan.state.error)]
        others = [plan for plan in plans if not _concerns_key(plan.state.error)]
        batches = deque(others[n : n + BATCH_STEPS] for n in range(0, len(others), BATCH_STEPS))
        batches.extend([plan] for plan in alone)
        without_states = []
        while batches:
            batch = batches.popleft()
            if clock() >= self._renew_at and any(plan.needs_session for plan in batch):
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
                elif batch[0].state.states_refusal is None:
                    batch[0].state.states_refusal = error
                    without_states += batch
                else:
                    self._refuse(batch[0], error)
            self._is_overdue = False
        if without_states:
            await self._in_batches(self._reconcile, without_states)

    async def _reconcile(self, plans: list[Plan]) -> None:
        if len(plans) == 1 and self._is_first_put(plans[0]):
            stored = await self._create_or_read(plans[0])
            if stored is None:
                return
        else:
            stored = await self._read([key for plan in plans for key in plan.keys])
        writes: dict[tuple[bool, str], list[Plan]] = defaultdict(list)
        for plan in plans:
            state, desired = plan.state, plan.desired
            own_numbers = self._own_numbers if self._writers.get(state.key) is state else ()
            plan.stored = {key: stored[key] for key in plan.keys}
            plan.compute(self._session_id, own_numbers, clock())
            if stored.get(state.held_key, StoredKey()).value is None:
                state.held_key = b""
            if plan.writes:
                writes[desired.value is not None, desired.message].append(plan)
            elif desired.value is not None and not plan.held_key:
                state.held_key = b""
                self._set_error(state, Refused("displaced", _DISPLACED, 409))
            else:
                self._finish(plan)
        for kind in sorted(writes):  # removals first
            await self._in_batches(self._write, writes[kind])

    def _is_first_put(self, plan: Plan) -> bool:
        is_untried = plan.state.tried is None and plan.state.key not in self._writers
        return is_untried and plan.desired.value is not None

    async def _read(self, keys: Sequence[bytes]) -> dict[bytes, StoredKey]:
        body = json.dumps({"then": [Key(key).get() for key in keys]}).encode()
        request = ReadOnlyRequest("POST", "/txn", body, JSON_CONTENT)
        return _stored_keys(keys, await self._caller.call(request, self._budget()))

    async def _create_or_read(self, plan: Plan) -> dict[bytes, StoredKey] | None:
        """Finish a plan and return None if none of its keys exists. Otherwise return them."""
        state = plan.state
        plan.stored = dict.fromkeys(plan.keys, StoredKey())
        plan.compute(self._session_id, (), clock())
        try:
            response = await self._transact([plan], [Key(key).get() for key in plan.keys])
        except Refused as error:
            if error.code == "sequence_forgotten":  # The values were compacted before a retry.
                return await self._read(plan.keys)
            if _concerns_key(error):  # Nothing was put, so closing must not abandon the session.
                state.session = ""
                del self._writers[state.key]
            raise
        if not (outcome := outcome_of(response)).succeeded:
            return _stored_keys(plan.keys, response)
        self._finish(plan, outcome.revision)
        return None

    async def _transact(self, plans: list[Plan], otherwise: Sequence[Json] = ()) -> Response:
        conditions, operations = [], []
        for plan in plans:
            conditions += plan.conditions()
            operations += plan.operations(self._session_id)
            if plan.held_key:
                plan.state.session, self._writers[plan.state.key] = self._session_id, plan.state
        body = json.dumps({"if": conditions, "then": operations, "else": otherwise}).encode()
        headers = JSON_CONTENT | message_headers(plans[0].desired.message)
        request = Request("POST", "/txn", body, headers | {"Idempotency-Key": secrets.token_hex()})
        return await self._caller.call(request, self._budget())

    async def _write(self, plans: list[Plan]) -> None:
        outcome = outcome_of(await self._transact(plans))
        if outcome.succeeded:
            for plan in plans:
                self._finish(plan, outcome.revision)
        else:
            self._check_soon()

    def _finish(self, plan: Plan, written_revision: int = 0) -> None:
        state, desired, key = plan.state, plan.desired, plan.held_key
        if key in plan.writes:
            state.mod_revision = written_revision
        elif key:
            state.mod_revision = plan.stored[key].mod_revision
        if state_keys(state.key).record in plan.writes:
            state.refresh_at = clock() + jittered(REFRESH_SECONDS, 0.5)
        refusal, now = state.states_refusal, clock()
        pending_at = state.read_at if state.read_at > now else math.inf
        if refusal and refusal.status == 403:
            self._warn_once(state)
            state.read_at = min(pending_at, now + REFRESH_SECONDS)
        elif refusal or plan.maintenance:
            state.read_at = min(pending_at, now + REREAD_SECONDS)
        else:
            state.read_at = state.refresh_at if key and desired.record else math.inf
        if plan.is_starting:
            state.read_at = min(state.read_at, state.starting_until)
        state.held_key, state.maintenance, state.error = key, plan.maintenance, None
        state.tried = state.applied = desired
        if desired.is_last:
            self._states.pop(state, None)

    def _warn_once(self, state: RegistrationState) -> None:
        prefix = state_prefix(state.key.rpartition(b"/")[0] + b"/")
        if prefix not in self._warned_prefixes:
            self._warned_prefixes.add(prefix)
            self._warnings.append(
                f"this user may not read and write {prefix.decode()}, so a failing or lost "
                "instance will look stopped, and maintenance and --min-healthy do not apply to it; "
                "grant that prefix too, and restart"
            )

    def _refuse(self, plan: Plan, error: Refused) -> None:
        state, desired = plan.state, plan.desired
        self._set_error(state, error)
        state.tried, state.states_refusal = desired, None  # The state keys were not the cause.
        if state.session != self._session_id or error.status == 403:
            state.held_key = b""
        if desired.is_last:
            self._states.pop(state, None)
        if desired.value is None and self._session and state.session == self._session_id:
            self._abandon_session()

    def _set_error(self, state: RegistrationState, error: ClientError) -> None:
        if state.error is None or _kind(state.error) != _kind(error):
            self._unreported[state] = error
        state.error = error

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
                for state in list(self._states):
                    if error.status != 403 and state.desired.value is not None:
                        state.held_key = b""
        if not self._session:
            self._session = await open_session(self._caller, self._ttl_seconds, self._budget())
            self._own_numbers.append(self._session_id[:NUMBER_DIGITS])
        self._renew_at = started_at + self._round_seconds
        self.expires_at = started_at + self._ttl_seconds
        return revisions

    @property
    def _session_id(self) -> str:
        return self._session.id if self._session else ""

    def _abandon_session(self) -> None:
        self._session, self._renew_at = None, -math.inf
        self._check_soon()
        self._writers = {key: each for key, each in self._writers.items() if each in self._states}

    def _check_soon(self) -> None:
        self._check_at = min(self._check_at, clock() + RECHECK_SECONDS)

    def _budget(self) -> TimeBudget:
        seconds = min(max(self._ttl_seconds / 3, MIN_ATTEMPT_SECONDS), MAX_ATTEMPT_SECONDS)
        renew_at = max(self._renew_at, clock() + self._round_seconds / 2)
        return replace(TimeBudget.start(seconds, 0.0), renew_at=renew_at)


def _stored_keys(keys: Sequence[bytes], response: Response) -> dict[bytes, StoredKey]:
    with parsing(response):
        return dict(zip(keys, map(StoredKey.parse, json_object(response)["results"]), strict=True))


def _are_intact(plans: list[Plan], revisions: object, now: float) -> bool:
    """Return whether all plans are applied, and the session has exactly the keys they wrote."""
    wanted = [plan.state for plan in plans if plan.needs_session]
    wanted.sort(key=lambda state: state.held_key)
    return (
        all(plan.desired is plan.state.applied for plan in plans)
        and all(now < plan.state.read_at for plan in plans)
        and all(state.held_key for state in wanted)
        and revisions == [state.mod_revision for state in wanted]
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
