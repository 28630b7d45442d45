"""Decides what a registration writes, from its desired state and the keys that it has read.

A live registration holds one key on its session: the instance's key, or else the standby key. So a
renewal reveals any change that needs a reaction. Only the holder writes the instance's record.
:mod:`anchor.conventions.instance_states` describes the keys.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, NamedTuple

from anchor.client.entries import bytes_of
from anchor.client.transactions import Key
from anchor.conventions.instance_states import FORGET_SECONDS, parse_note, state_keys

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Mapping

    from anchor.client.errors import ClientError, Refused
    from anchor.client.transactions import Json
    from anchor.conventions.instance_states import Note

NUMBER_DIGITS = 16  # a key shows only this part of its session's ID


@dataclass(frozen=True, eq=False)
class DesiredState:
    """The key's wanted value, or None. ``is_forced`` applies it once to another's key too."""

    value: bytes | None
    message: str = ""
    is_forced: bool = False
    is_last: bool = False
    note: Note | None = None  # for the instance's record


@dataclass(eq=False)
class Record:
    """The state of a registration. The application sets only ``desired``."""

    key: bytes
    on_error: Callable[[ClientError], object] | None
    desired: DesiredState
    tried: DesiredState | None = None  # the last desired state that was applied or refused
    applied: DesiredState | None = None
    session: str = ""  # of the last attempt to put a key
    held_key: bytes = b""
    mod_revision: int = 0  # of the held key, when it last had the wanted value
    error: ClientError | None = None
    maintenance: Note | None = None
    states_refusal: Refused | None = None  # why only the instance's key is kept
    refresh_at: float = -math.inf  # when the note's TTL is renewed
    read_at: float = math.inf  # when the keys are read even if the held one is unchanged

    @property
    def is_held(self) -> bool:
        """Whether the instance's key was this registration's at the last check."""
        return self.held_key == self.key


class Found(NamedTuple):
    """A key as it was read. The defaults describe a missing one."""

    value: bytes | None = None
    mod_revision: int = 0
    session_number: str = ""

    @classmethod
    def parse(cls, result: dict[str, Any]) -> Found:
        """Parse the result of a transaction's get."""
        if result["value"] is None:
            return cls()
        value = bytes_of(result["value"], result.get("encoding", "utf-8"))
        return cls(value, result["mod_revision"], (result.get("ends") or {}).get("session", ""))


@dataclass(eq=False)
class Step:
    """A registration, the state that one round applies to it, and the result of ``plan``."""

    record: Record
    desired: DesiredState
    found: Mapping[bytes, Found] = field(default_factory=dict)
    writes: dict[bytes, bytes | None] = field(default_factory=dict)  # None deletes
    held_key: bytes = b""
    maintenance: Note | None = None

    @property
    def keys(self) -> tuple[bytes, ...]:
        """The keys to read."""
        key = self.record.key
        return (key,) if self.record.states_refusal else (key, *state_keys(key))

    @property
    def needs_session(self) -> bool:
        """Whether the registration wants to hold a key."""
        may_stand_by = not self.desired.is_last and not self.record.states_refusal
        return self.desired.value is not None or may_stand_by

    def plan(self, session: str, own_numbers: Container[str], now: float) -> None:
        """Compare ``found`` with the desired state. Nothing is held if another holds a key."""
        record, desired, names = self.record, self.desired, state_keys(self.record.key)
        self.maintenance = parse_note(record.key, self._get(names.maintenance).value)
        self.writes, self.held_key = {}, b""
        is_serving = desired.value is not None and self.maintenance is None
        if not self._may_write(own_numbers, is_serving=is_serving):
            return
        wanted = {record.key: None, names.standby: None, names.record: self._encoded_note()}
        stale = {names.record} if desired.note and now >= record.refresh_at else set()
        if self.needs_session:
            self.held_key = record.key if is_serving else names.standby
            wanted[self.held_key] = desired.value if is_serving else b""
            number = self._get(self.held_key).session_number
            if number not in own_numbers or number != session[:NUMBER_DIGITS]:
                stale.add(self.held_key)
        for key, value in wanted.items():
            if key in self.found and (key in stale or value != self.found[key].value):
                self.writes[key] = value

    def conditions(self) -> list[Json]:
        """Return the conditions that no key has changed since it was read."""
        return [Key(key).mod_revision == each.mod_revision for key, each in self.found.items()]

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
        record, desired = self.record, self.desired
        is_new = desired is not record.applied
        if desired.is_forced and is_new:
            return True
        key, standby = self._get(record.key), self._get(state_keys(record.key).standby)
        if key.session_number:
            return key.session_number in own_numbers
        if key.value is not None:  # Someone has written it by hand.
            return desired.value is not None or record.is_held
        if standby.session_number:
            return is_serving or standby.session_number in own_numbers
        return is_new or not desired.is_last  # After a close, the record may be a successor's.

    def _encoded_note(self) -> bytes | None:
        if (note := self.desired.note) is None:
            return None
        key = self.record.key
        previous = parse_note(key, self._get(state_keys(key).record).value)
        if previous and previous.was_healthy:  # also before a crash and a restart
            note = replace(note, was_healthy=True)
        return note.encode()

    def _get(self, key: bytes) -> Found:
        return self.found.get(key, Found())
