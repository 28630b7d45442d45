"""The revisions of a session's keys, from which a client learns that they are unchanged.

Every renewal reads them. Listing a session's keys scans the write buffer, so their names are
cached. No write updates the cache. Instead, a read checks that each cached key is still attached to
the session, and that the session has as many keys as the cache. Then it can have no others.

For example, the cache has ``a`` and ``b``:

* ``a`` is overwritten on the same session. Both checks pass, and the read returns its new revision.
* ``c`` is attached. The session has 3 keys and the cache has 2, so the keys are listed again.
* ``b`` is replaced by ``c``. The counts match, but ``b`` is gone, so the keys are listed again.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.fsm.commands import NUMBER_BYTES
from anchor.fsm.encoding.records import decode_value, session_of

if TYPE_CHECKING:
    from anchor.fsm import StateMachine
    from anchor.fsm.encoding.session_records import AttachedKeys

MAX_KEYS, MAX_BYTES = 128, 64 << 10  # of one session
_FEW_KEYS = 4  # with more, a seek is cheaper than reading them
_CACHE_BYTES = 8 << 20
_OVERHEAD_BYTES = 250  # of a cached key


class SessionKeys:
    """Reads from the local state, without blocking."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._keys: dict[bytes, list[bytes]] = {}
        # Each session's totals when ``first`` last checked its cached keys. Any change of its keys
        # replaces that object, even with an equal one, so the same object needs no new check.
        self._verified: dict[bytes, AttachedKeys] = {}
        self._size_bytes = 0

    def mod_revisions(self, session: bytes) -> list[int]:
        """Return a revision for each key in key order, or none if the session is too large."""
        attached = self._machine.prepared_session_size(session)
        if attached is None or not 0 < attached.keys <= MAX_KEYS or attached.size_bytes > MAX_BYTES:
            return []
        revisions = self._read(session, self._keys.get(session, []))
        if len(revisions) == attached.keys:
            return revisions
        if self._size_bytes > _CACHE_BYTES:
            self._keys, self._verified, self._size_bytes = {}, {}, 0
        keys = self._keys[session] = self._machine.keys_of_session(session, limit=MAX_KEYS)
        self._size_bytes += sum(len(key) + _OVERHEAD_BYTES for key in [session, *keys])
        return self._read(session, keys)

    def first(self, session: bytes, start: bytes) -> bytes | None:
        """Return the first key from ``start`` on, or None. Permissions depend on the result.

        For a session with ``a`` and ``c``, a ``start`` of ``b`` gives ``c``, and ``d`` gives None.
        """
        # This also discards its prepared changes, so the count below is that of the applied state.
        if self._machine.session(int.from_bytes(session[:NUMBER_BYTES], "big")) is None:
            return None
        attached = self._machine.prepared_session_size(session)
        if attached is None or not attached.keys:
            return None
        is_current = self._verified.get(session) is attached
        if is_current or (attached.keys <= _FEW_KEYS and self.mod_revisions(session)):
            self._verified[session] = attached
            return next((key for key in self._keys[session] if key >= start), None)
        return next(iter(self._machine.keys_of_session(session, start, 1)), None)

    def _read(self, session: bytes, keys: list[bytes]) -> list[int]:
        revisions = []
        for key in keys:
            [record] = self._machine.get_records([key])
            if record is None or session_of(record) != session:
                return []
            revisions.append(decode_value(record).mod_revision)
        return revisions
