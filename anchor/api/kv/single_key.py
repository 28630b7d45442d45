"""Answers requests for single keys, ``/kv/{key}``, whichever path they come by."""

from __future__ import annotations

import logging
import re
from functools import lru_cache
from typing import TYPE_CHECKING, TypeAlias

from anchor.api.auth.authorized_store import AuthorizedStore
from anchor.api.http.etags import parse_read_conditions
from anchor.api.http.key_json import encode_key_json
from anchor.api.http.key_path import parse_key
from anchor.api.http.request_headers import make_named_tuple
from anchor.api.http.responses import Problem, Response, bad_request, method_not_allowed, not_found
from anchor.api.http.revision_header import require_revisions, revision_header
from anchor.api.kv.listing import parse_query
from anchor.api.kv.preconditions import (
    REPLAYED_HEADER,
    parse_write_conditions,
    result_to_problem,
    with_conditions,
)
from anchor.api.kv.ttl import (
    EXPIRY_PARAMETERS,
    attach_error,
    describe_current_expiry,
    describe_expiry,
    parse_expiry,
)
from anchor.api.sessions import require_sessions
from anchor.fsm import Result, Status, encode_delete, encode_lifetime, encode_put
from anchor.node.consistency import Consistency
from anchor.replica.errors import NodeError, Unauthenticated

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.api.http.etags import ReadConditions
    from anchor.api.http.request_headers import ConditionHeaders, HeaderValues, WriteConditions
    from anchor.api.limits import Limits
    from anchor.api.store import Store
    from anchor.fsm import KeyValue, Lifetime, SessionResult

_log = logging.getLogger("anchor.api")

METHODS = "GET, HEAD, PUT, POST, DELETE"

_CONSISTENCIES = {consistency.value.encode(): consistency for consistency in Consistency}
_CONSISTENCY_LINES = {
    consistency: f"X-Consistency: {consistency.value}\r\n".encode() for consistency in Consistency
}
_RAW_LINE = b"Content-Type: application/octet-stream\r\n"
_JSON_LINE = b"Content-Type: application/json\r\n"
# The value and the document of it have one tag: what tells them apart is what was asked for.
_READ_LINES = (
    b'%sCache-Control: no-store\r\nVary: Accept\r\nETag: "%d"\r\nX-Applied-Index: %d\r\n%s%s'
)
_DONE, _IMPOSSIBLE = Status.DONE, Status.ABORTED
_NOT_IN_A_HEADER = re.compile(r"[^\x21-\x7e]")


Wanted: TypeAlias = "tuple[ReadConditions | None, bool, Consistency]"
"""How a read is to be answered: on which conditions, whether as JSON, and how fresh it is."""


class KeyValues:
    """Reads and writes keys of a store on behalf of HTTP clients."""

    def __init__(self, store: Store, limits: Limits) -> None:
        self._store = store
        # What all answers say of the node is no secret, and asked for with each: without a detour.
        self._node = store.node if isinstance(store, AuthorizedStore) else store
        self.judge = store.authorizer if isinstance(store, AuthorizedStore) else None
        self.limits = limits
        self.is_spoken = False  # once all members know of conditions, they do for good
        self._leader: tuple[str | None, int] = (None, -1)
        self._revision = -1
        self._leader_lines = self._lines = b""

    def handle(
        self,
        method: bytes,
        target: bytes,
        asked: HeaderValues,
        read_body: Callable[[], bytes],
    ) -> Response:
        """Answer a request for a ``/kv/`` target in origin form; never raises.

        ``read_body`` is called for a write whose target and fields make sense; it may raise a
        Problem.
        """
        consistency = None
        try:
            asked_consistency, as_json, fields = asked
            consistency = consistency_of(asked_consistency)
            if method in {b"GET", b"HEAD"}:
                return self._get(target, consistency, fields, as_json=as_json)
            if method in {b"PUT", b"POST"}:
                put = self._put_ending if b"?" in target else self._put
                return put(target, fields, read_body)
            if method == b"DELETE":
                return self._delete(target, fields)
            return self.refuse(method_not_allowed(method.decode("latin-1"), METHODS))
        except Exception as error:  # noqa: BLE001 - whatever it is, it becomes an answer
            if consistency is not None and method in {b"GET", b"HEAD"}:
                return self.refuse_read(error, consistency)
            return self.refuse(error)

    def answer_put(
        self,
        result: Result | SessionResult,
        conditions: WriteConditions | None,
        ends: Lifetime | None = None,
    ) -> Response:
        """Answer a write of a value that was applied; raises a Problem if it did nothing."""
        if result.status is _IMPOSSIBLE and isinstance(result, Result):
            raise attach_error(result.version, ends, self._store)
        return self._written(result, conditions, tagged=True)

    def refuse_read(self, error: Exception, consistency: Consistency) -> Response:
        """Do what ``refuse`` does, and say what was asked for."""
        answer = self.refuse(error)
        return answer._replace(headers=answer.headers + _CONSISTENCY_LINES[consistency])

    def refuse(self, error: Exception) -> Response:
        """Turn an exception into an answer that gives nothing away but what it means."""
        store = self._store
        problem = as_problem(error)
        if self.judge is not None and self.judge.permissions() is None:
            return problem.to_response(None)  # who is not known is told nothing of the cluster
        answer = problem.to_response(store.leader_id)
        state = b"X-Applied-Index: %d\r\n%s" % (
            store.applied_index,
            self._state_lines(problem.revision or store.revision),
        )
        return answer._replace(headers=answer.headers + state)

    def _get(
        self,
        target: bytes,
        consistency: Consistency,
        fields: ConditionHeaders | WriteConditions | None,
        *,
        as_json: bool,
    ) -> Response:
        store = self._store
        key = parse_key(target, self.limits.max_key_bytes)
        conditions = None if fields is None else parse_read_conditions(fields)
        found = store.read(key, consistency, self.limits.request_timeout)
        wanted = conditions, as_json, consistency
        return self.answer_with(key, found, wanted, self._revision_read())

    def _revision_read(self) -> int:
        """Give the revision that the last read was as of."""
        return self._node.revision

    def answer_with(
        self, key: bytes, found: KeyValue | None, wanted: Wanted, revision: int
    ) -> Response:
        """Answer with what a key is, or was at a revision; raises a Problem if it is nothing."""
        conditions, as_json, consistency = wanted
        if found is None:  # RFC 9110 §13.2.1: whatever the conditions
            raise not_found("there is no such key")
        status, type_line, body = 200, _RAW_LINE, found.value
        if conditions is not None and not conditions.should_send(found.mod_index):
            status, type_line, body = 304, b"", b""
        elif as_json:
            is_now = revision == self._store.revision
            ends = (
                describe_current_expiry(found.expiry, self._store)
                if is_now
                else describe_expiry(found.expiry)
            )
            type_line, body = _JSON_LINE, encode_key_json(key, found, ends)
        headers = _READ_LINES % (
            type_line,
            found.mod_index,
            self._node.applied_index,
            self._state_lines(revision),
            _CONSISTENCY_LINES[consistency],
        )
        answer: Response = make_named_tuple(Response, (status, headers, body))
        return answer

    def _put_ending(
        self,
        target: bytes,
        fields: ConditionHeaders | WriteConditions | None,
        read_body: Callable[[], bytes],
    ) -> Response:
        path, _, query = target.partition(b"?")
        ends = _ends_in(query)
        if ends is None:
            raise bad_request("give either ttl or session; a ? in a key is written %3F")
        require_revisions(self._store, self.limits.request_timeout)
        return self._put(path, fields, read_body, ends)

    def _put(
        self,
        target: bytes,
        fields: ConditionHeaders | WriteConditions | None,
        read_body: Callable[[], bytes],
        ends: Lifetime | None = None,
    ) -> Response:
        key = parse_key(target, self.limits.max_key_bytes)
        conditions = None if fields is None else parse_write_conditions(fields)
        value = read_body()
        if len(value) > self.limits.max_value_bytes:
            raise value_too_large(self.limits.max_value_bytes)
        command = encode_put(key, value)
        ending = b"" if ends is None else encode_lifetime(ends)
        if conditions is not None:
            self._check_spoken()
            command = with_conditions(conditions, command, ending)
        elif ending:
            command += ending
        result = self._store.write(command, key, self.limits.request_timeout)
        return self.answer_put(result, conditions, ends)

    def _delete(self, target: bytes, fields: ConditionHeaders | WriteConditions | None) -> Response:
        key = parse_key(target, self.limits.max_key_bytes)
        conditions = None if fields is None else parse_write_conditions(fields)
        command = encode_delete(key)
        if conditions is not None:
            self._check_spoken()
            command = with_conditions(conditions, command)
        result = self._store.write(command, key, self.limits.request_timeout)
        return self._written(result, conditions, tagged=False)

    def _check_spoken(self) -> None:
        if not self.is_spoken:
            require_sessions(self._store, self.limits.request_timeout)
            self.is_spoken = True

    def _written(
        self, result: Result | SessionResult, conditions: WriteConditions | None, *, tagged: bool
    ) -> Response:
        if not isinstance(result, Result):
            raise TypeError(f"a write was answered {result}")
        _, _, mod_index, _, status, replayed, revision, _ = result
        if conditions is not None and status is not _DONE:
            raise result_to_problem(conditions, result, self._store)
        more_lines = b'ETag: "%d"\r\n' % mod_index if tagged else b""
        if replayed:
            more_lines += REPLAYED_HEADER
        headers = b"Content-Type: text/plain; charset=utf-8\r\n%sX-Applied-Index: %d\r\n%s" % (
            more_lines,
            self._node.applied_index,
            self._state_lines(revision),
        )
        answer: Response = make_named_tuple(Response, (200, headers, b"OK"))
        return answer

    def _state_lines(self, revision: int) -> bytes:
        """Give the lines about revision, leader and term: mostly those of the answer before."""
        store = self._node
        leader = store.leader_id, store.term
        if leader != self._leader:
            name = _NOT_IN_A_HEADER.sub("?", leader[0] or "")
            self._leader_lines = f"X-Raft-Leader: {name}\r\nX-Raft-Term: {leader[1]}\r\n".encode()
            self._leader, self._revision = leader, -1
        if revision != self._revision:
            self._lines = revision_header(revision) + self._leader_lines
            self._revision = revision
        return self._lines


@lru_cache(maxsize=1024)
def _ends_in(query: bytes) -> Lifetime | None:
    """Say when a key shall end by this query; who keeps keys alive asks for the same each time."""
    return parse_expiry(parse_query(query, EXPIRY_PARAMETERS))


def consistency_of(value: bytes | None) -> Consistency:
    """Read the value of X-Consistency; raises a Problem."""
    if value is None:
        return Consistency.LINEARIZABLE
    try:
        return _CONSISTENCIES[value]
    except KeyError:
        known = ", ".join(consistency.value for consistency in Consistency)
        raise bad_request(f"X-Consistency is not one of {known}") from None


def as_problem(error: Exception) -> Problem:
    """Say what an exception means to a client; one that nobody expected is logged."""
    if isinstance(error, Problem):
        return error
    if isinstance(error, NodeError):
        problem = Problem(error.status, error.code, str(error), retryable=error.retryable)
        problem.extra = error.details
        if isinstance(error, Unauthenticated):
            problem.headers = b"WWW-Authenticate: Bearer\r\n"  # RFC 9110 §11.6.1
        return problem
    _log.error("a request failed unexpectedly: %r", error, exc_info=error)
    return Problem(500, "internal", "something went wrong here; the node's log says what")


def value_too_large(max_value_bytes: int) -> Problem:
    """Refuse a value over the limit."""
    return Problem(413, "value_too_large", f"a value may have at most {max_value_bytes} bytes")
