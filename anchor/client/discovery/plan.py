"""Decides what a registration writes, from its desired state and the keys that it has read.

A live registration holds one key on its session: the instance's key, or else the standby key. So a
renewal reveals any change that needs a reaction. Only the holder writes the instance's record.
:mod:`anchor.conventions.instance_states` describes the keys.

For example, these are the writes in the life of one instance:

==========================  ==============  ==============  ==================
Event                       Instance's key  Standby key     Record
==========================  ==============  ==============  ==================
it registers                put on session                  put
its health check fails      delete          put on session  put, with failure
it recovers                 put on session  delete          put
maintenance begins          delete          put on session
it stops gracefully                         delete          delete
==========================  ==============  ==============  ==================

If a second process registers the same instance as healthy, its first write is forced, and moves the
instance's key to its own session. The first process then reads a session that is not its own, and
plans no writes while that session holds the key.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, NamedTuple

from anchor.client.http.responses import bytes_of
from anchor.client.transactions import Key
from anchor.conventions import instances
from anchor.conventions.instance_states import (
    ENDING,
    FAILING,
    FORGET_SECONDS,
    parse_record,
    state_keys,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Mapping

    from anchor.client.errors import ClientError, Refused
    from anchor.client.transactions import Json
    from anchor.conventions.instance_states import StateRecord

NUMBER_DIGITS = 16  # a key shows only this part of its session's ID


@dataclass(frozen=True, eq=False)
class DesiredState:
    """The state that the application wants for its instance.

    ``value`` is the value of the instance's key, or None if the key should be absent. ``message``
    describes the write in the history. With ``is_forced``, the first write takes place even if
    another registration holds the key. With ``is_last``, the registration closes afterwards.
    """

    value: bytes | None
    message: str = ""
    is_forced: bool = False
    is_last: bool = False
    record: StateRecord | None = None  # None deletes the instance's record


@dataclass(eq=False)
class RegistrationState:
    """The state of a registration. The application sets only ``desired``."""

    key: bytes
    on_error: Callable[[ClientError], object] | None
    desired: DesiredState
    starting_until: float = -math.inf  # After this, a start that has not succeeded is a failure.
    tried: DesiredState | None = None  # the last desired state that was applied or refused
    applied: DesiredState | None = None
    session: str = ""  # of the last attempt to put a key
    held_key: bytes = b""
    mod_revision: int = 0  # of the held key, when it last had the wanted value
    error: ClientError | None = None
    maintenance: StateRecord | None = None
    resumed_at: datetime | None = None  # when it noticed the end of the last maintenance
    states_refusal: Refused | None = None  # why only the instance's key is kept
    refresh_at: float = -math.inf  # when the record's TTL is renewed
    read_at: float = math.inf  # when the keys are read even if the held one is unchanged

    @property
    def is_held(self) -> bool:
        """Whether the instance's key was this registration's at the last check."""
        return self.held_key == self.key


class StoredKey(NamedTuple):
    """A key as it was read. The defaults describe a missing one."""

    value: bytes | None = None
    mod_revision: int = 0
    session_number: str = ""

    @classmethod
    def parse(cls, result: dict[str, Any]) -> StoredKey:
        """Parse the result of a transaction's get."""
        if result["value"] is None:
            return cls()
        value = bytes_of(result["value"], result.get("encoding", "utf-8"))
        return cls(value, result["mod_revision"], (result.get("ends") or {}).get("session", ""))


@dataclass(eq=False)
class Plan:
    """The writes that take a registration to its desired state. ``compute`` fills them in."""

    state: RegistrationState
    desired: DesiredState
    stored: Mapping[bytes, StoredKey] = field(default_factory=dict)
    writes: dict[bytes, bytes | None] = field(default_factory=dict)  # None deletes
    held_key: bytes = b""
    maintenance: StateRecord | None = None
    is_starting: bool = False

    @property
    def keys(self) -> tuple[bytes, ...]:
        """The keys to read."""
        key = self.state.key
        return (key,) if self.state.states_refusal else (key, *state_keys(key))

    @property
    def needs_session(self) -> bool:
        """Whether the registration wants to hold a key."""
        may_stand_by = not self.desired.is_last and not self.state.states_refusal
        return self.desired.value is not None or may_stand_by

    def compute(self, session: str, own_numbers: Container[str], now: float) -> None:
        """Compare ``stored`` with the desired state. If it must not write, it holds no key."""
        state, desired, names = self.state, self.desired, state_keys(self.state.key)
        self.maintenance = parse_record(state.key, self._get(names.maintenance).value)
        self.writes, self.held_key = {}, b""
        is_serving = desired.value is not None and self.maintenance is None
        if not self._may_write(own_numbers, is_serving=is_serving):
            return
        if self._is_resuming():
            state.resumed_at = datetime.now(UTC)
        desired = _not_before(desired, state.resumed_at)
        record = self._encoded_record(desired.record, now)
        wanted = {state.key: None, names.standby: None, names.record: record}
        # Stale keys are put even if their value is right, to renew a TTL or to change the session.
        stale = {names.record} if desired.record and now >= state.refresh_at else set()
        if self.needs_session:
            self.held_key = state.key if is_serving else names.standby
            wanted[self.held_key] = desired.value if is_serving else b""
            number = self._get(self.held_key).session_number
            if number not in own_numbers or number != session[:NUMBER_DIGITS]:
                stale.add(self.held_key)
        for key, value in wanted.items():
            if key in self.stored and (key in stale or value != self.stored[key].value):
                self.writes[key] = value

    def conditions(self) -> list[Json]:
        """Return the conditions that no key has changed since it was read."""
        return [Key(key).mod_revision == each.mod_revision for key, each in self.stored.items()]

    def operations(self, session: str) -> list[Json]:
        """Return the planned writes for a transaction."""
        operations = []
        for key, value in self.writes.items():
            if value is None:
                operations.append(Key(key).delete())
            elif key == self.held_key:
                operations.append({**Key(key).put(value), "session": session})
            else:
                operations.append(Key(key).put(value, ttl=FORGET_SECONDS))
        return operations

    def _may_write(self, own_numbers: Container[str], *, is_serving: bool) -> bool:
        """Return whether the keys are this registration's, are free, or may be taken over."""
        state, desired = self.state, self.desired
        is_new = desired is not state.applied
        if desired.is_forced and is_new:
            return True
        key, standby = self._get(state.key), self._get(state_keys(state.key).standby)
        if key.session_number:
            return key.session_number in own_numbers
        if key.value is not None:  # Someone has written it by hand.
            return desired.value is not None or state.is_held
        if standby.session_number:
            return is_serving or standby.session_number in own_numbers
        return is_new or not desired.is_last  # After a close, the record may be a successor's.

    def _is_resuming(self) -> bool:
        """Return whether maintenance has just ended, which deletes the standby key."""
        names = state_keys(self.state.key)
        has_key = any(self._get(key).value is not None for key in (self.state.key, names.standby))
        has_ended = self.state.maintenance is not None and self.maintenance is None
        is_ending = self._get(names.maintenance).value == ENDING  # It may have missed the start.
        return (has_ended or is_ending) and not has_key

    def _encoded_record(self, record: StateRecord | None, now: float) -> bytes | None:
        if record is None:
            return None
        key = self.state.key
        previous = parse_record(key, self._get(state_keys(key).record).value)
        if previous and previous.was_healthy:  # also before a crash and a restart
            record = replace(record, was_healthy=True)
        # A predecessor that has left a record did not stop in order, and a restart is no repair.
        is_clean_start = previous is None or (previous.is_starting and bool(self.state.session))
        is_unready = record.state == FAILING and not record.was_healthy
        self.is_starting = is_clean_start and is_unready and now < self.state.starting_until
        return replace(record, is_starting=self.is_starting).encode()

    def _get(self, key: bytes) -> StoredKey:
        return self.stored.get(key, StoredKey())


def _not_before(desired: DesiredState, time: datetime | None) -> DesiredState:
    """Return the state with a ``since`` that is no earlier than a time."""
    if time is None or desired.record is None or desired.record.since >= time:
        return desired
    value = desired.value and instances.encode(desired.record.instance, time)
    return replace(desired, value=value, record=replace(desired.record, since=time))
