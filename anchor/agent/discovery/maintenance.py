"""What an operator does to one instance: start or end its maintenance, or forget it."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING

from anchor.client import Key
from anchor.conventions.instance_states import (
    ENDING,
    ENDING_SECONDS,
    HEALTHY,
    LOST,
    MAINTENANCE,
    StateRecord,
    parse_record,
    state_keys,
    states_of,
)

if TYPE_CHECKING:
    from anchor.client import Client
    from anchor.client.transactions import Json


class StateError(Exception):
    """The instance's state does not allow the change, and nothing was written."""


class InstanceControl:
    """Reads an instance's keys, for one change. Its methods raise StateError and ClientError."""

    def __init__(self, client: Client, root: bytes, key: bytes) -> None:
        self._client, self._key, self._names = client, key, state_keys(key)
        results = client.txn(then=[Key(each).get() for each in (key, *self._names)]).results
        self._values = {each.key: each.entry.value for each in results if each.entry}
        self._revisions = {each.key: each.entry.mod_revision for each in results if each.entry}
        if not (found := states_of(self._values, root)):
            raise StateError("the instance has just been stopped")
        (self._found,) = found

    def start_maintenance(self, reason: str) -> None:
        """Remove the instance's key, and keep its registration from writing it again."""
        instance, record = self._found.instance, self._record(self._names.record)
        has_own_record = record is not None and record.instance.since == instance.since
        if self._found.state == HEALTHY and not has_own_record:
            raise StateError(
                "its registration would ignore maintenance, because it is from another tool, or "
                f"may not write {self._names.record.decode(errors='replace')}; extend its grant, "
                "or else stop it"
            )
        record = StateRecord(instance, MAINTENANCE, datetime.now(UTC), reason)
        put = Key(self._names.maintenance).put(record.encode())
        self._write(f"maintenance: {reason[:200]}", put, Key(self._key).delete())

    def end_maintenance(self) -> None:
        """Let the registration write its key at its next renewal, if the instance is healthy."""
        if self._record(self._names.maintenance):
            put = Key(self._names.maintenance).put(ENDING, ttl=ENDING_SECONDS)
            self._write("the maintenance has ended", put, Key(self._names.standby).delete())

    def forget(self) -> None:
        """Delete all that is known of an instance whose registration has ended."""
        if self._key in self._values or self._names.standby in self._values:
            raise StateError(
                f"its state is {self._found.state}, not {LOST}, and it is still running; "
                "stop it, or use --maintenance"
            )
        self._write("the instance was forgotten", *(Key(each).delete() for each in self._names))

    def _record(self, name: bytes) -> StateRecord | None:
        return parse_record(self._key, self._values.get(name))

    def _write(self, message: str, *operations: Json) -> None:
        # The standby key is left out, because it appears just after maintenance has started.
        keys = self._key, self._names.record, self._names.maintenance
        unchanged = [Key(each).mod_revision == self._revisions.get(each, 0) for each in keys]
        if not self._client.txn(unchanged, operations, message=message).succeeded:
            raise StateError("its state has just changed; try again")
