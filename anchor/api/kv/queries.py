"""``GET /kv/{key}?…``: reads a key at a past ``revision``, or ``wait``s for it to change."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any

from gevent.event import Event

from anchor.api.http.etags import read_conditions_of
from anchor.api.http.key_path import key_of
from anchor.api.http.query import revision_of, seconds_of
from anchor.api.http.responses import Problem, bad_request, not_found
from anchor.api.http.revision_header import check_history
from anchor.api.http.wsgi import RERUN
from anchor.api.kv.listing import parameters_of
from anchor.api.kv.single_key import consistency_of
from anchor.api.net.subscribers import LOOK_SECONDS, has_hung_up
from anchor.fsm import KEY_PREFIX
from anchor.node.consistency import Consistency
from anchor.node.watch.fan_out import Scope

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from anchor.api.http.etags import ReadConditions
    from anchor.api.http.request_headers import Asked
    from anchor.api.http.responses import Answer
    from anchor.api.kv.single_key import KeyValues
    from anchor.api.limits import Limits
    from anchor.api.net.watch_limit import Places
    from anchor.api.store import Store
    from anchor.fsm import Change, KeyValue
    from anchor.replica.errors import NodeError

MAX_WAIT_SECONDS = 600.0


class KeyQueries:
    """Serves single-key reads that have a query string."""

    def __init__(self, store: Store, limits: Limits, key_values: KeyValues, places: Places) -> None:
        self._store = store
        self._limits = limits
        self._places = places
        self._key_values = key_values

    def __call__(self, target: bytes, asked: Asked, environ: Mapping[str, Any]) -> Answer:
        """Return the response; raises Problem or NodeError."""
        consistency = consistency_of(asked.consistency)
        path, _, query = target.partition(b"?")
        key = key_of(path, self._limits.max_key_bytes)
        parameters = parameters_of(query, ("revision", "wait", "since"))
        if ("revision" in parameters) is ("wait" in parameters):
            raise bad_request("give either revision or wait; a ? in a key is written %3F")
        if "since" in parameters and "wait" not in parameters:
            raise bad_request("since requires wait")
        conditions = None if asked.conditions is None else read_conditions_of(asked.conditions)
        check_history(self._store, self._limits.request_timeout)
        if "revision" in parameters:
            revision = revision_of(parameters["revision"], "revision")
            found = self._store.read_as_of(key, revision, consistency, self._limits.request_timeout)
            if found is None:
                raise self._was_not_there(key, revision)
        else:
            seconds = min(seconds_of(parameters["wait"], "wait"), MAX_WAIT_SECONDS)
            if RERUN in environ:  # The first run has waited already.
                seconds = 0.0
            since = revision_of(parameters["since"], "since") if "since" in parameters else None
            waiting = Waiting(self._store, key, conditions, since, environ.get("gunicorn.socket"))
            with self._places:
                found = waiting.wait(consistency, self._limits.request_timeout, seconds)
            revision = self._store.revision
        wanted = conditions, asked.as_json, consistency
        try:
            return self._key_values.answer_with(key, found, wanted, revision)
        except Problem as problem:
            problem.revision = revision
            raise

    def _was_not_there(self, key: bytes, revision: int) -> Problem:
        """Return a 404 with the revision of the deletion, so that a client can look before it."""
        problem = not_found(f"there was no such key at revision {revision}")
        problem.revision = revision
        deleted_revision = self._store.deleted_before(key, revision)
        if deleted_revision is not None:
            problem.more = {"deleted_revision": deleted_revision}
        return problem


class Waiting:
    """One request that waits for a key to differ from the version that the client has."""

    def __init__(
        self,
        store: Store,
        key: bytes,
        conditions: ReadConditions | None,
        since: int | None,
        sock: Any,  # noqa: ANN401
    ) -> None:
        self._store = store
        self._key = key
        self._conditions = conditions
        self._since = since
        self._sock = sock

    def wait(
        self, consistency: Consistency, timeout_seconds: float, seconds: float
    ) -> KeyValue | None:
        """Return the key once it has changed or ``seconds`` have passed; raises NodeError."""
        store = self._store
        deadline = time.monotonic() + seconds
        found = store.read(self._key, consistency, timeout_seconds)
        first = _mod_index(found)
        if self._since is not None:  # so that changes after ``since`` are reported at once
            first = _mod_index(
                store.read_as_of(self._key, self._since, Consistency.STALE, timeout_seconds)
            )
        while not self._is_news(first, found):
            remaining = deadline - time.monotonic()
            if remaining <= 0 or has_hung_up(self._sock):
                break
            del found  # A waiting client holds no value.
            _Change(store, self._key, store.revision).wait(min(remaining, LOOK_SECONDS))
            found = store.read(self._key, Consistency.STALE, timeout_seconds)
        return found

    def _is_news(self, first: int | None, found: KeyValue | None) -> bool:
        """Return whether to respond now. Creating or deleting the key also counts as a change."""
        if found is not None and self._conditions is not None:
            return self._conditions.want(found.mod_index)
        return _mod_index(found) != first


def _mod_index(found: KeyValue | None) -> int | None:
    return None if found is None else found.mod_index


class _Silence:
    """A watch format that encodes nothing, for a watcher that only needs to wake up."""

    def changes(self, _changes: Sequence[Change]) -> Iterator[bytes]:
        return iter(())

    def reached(self, _revision: int) -> bytes:
        return b""


_SILENCE = _Silence()


class _Change:
    """A :class:`anchor.node.watch.fan_out.Follower` that waits for the next change to a key."""

    def __init__(self, store: Store, key: bytes, revision: int) -> None:
        self._watches = store.watches
        self._scope = Scope(KEY_PREFIX + key)
        self._revision = revision
        self._happened = Event()
        self._why: NodeError | None = None

    def wait(self, seconds: float) -> None:
        """Wait until a change is applied locally or the time is up; raises NodeError."""
        if self._watches.follow(self, self._scope, _SILENCE, self._revision):
            try:
                self._happened.wait(seconds)
            finally:
                self._watches.leave(self, self._scope, _SILENCE)
        if self._why is not None:
            raise self._why

    def take(self, _payload: bytes, _revision: int) -> bool:
        self._happened.set()
        return False

    def fall_behind(self, _revision: int) -> None:
        self._happened.set()

    def end(self, why: NodeError) -> None:
        self._why = why
        self._happened.set()
