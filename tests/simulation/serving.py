"""What a simulated node answers to requests over HTTP: those that locks are made of.

Requests are read, and answers written, by the API's own code as far as that does not wait.
"""

from __future__ import annotations

import json
from functools import partial
from http.client import HTTPMessage
from typing import TYPE_CHECKING, cast
from urllib.parse import parse_qs

from anchor.api.http.key_path import key_of
from anchor.api.http.query import seconds_of
from anchor.api.http.responses import Problem, json_answer, not_found, ok
from anchor.api.http.revision_header import revision_line
from anchor.api.kv.listing import Listing
from anchor.api.kv.transaction_parser import Reading
from anchor.api.kv.transactions import results_of
from anchor.api.kv.watch_format import fields_of
from anchor.api.limits import Limits
from anchor.api.sessions import SessionId, parse_id
from anchor.client.connections import Answer, Broken
from anchor.fsm import (
    ANSWERS_KEPT,
    CloseSession,
    InSession,
    OpenSession,
    Result,
    SessionResult,
    Status,
    encode_command,
    fingerprint_of,
    keys_of,
    list_keys,
    session_id,
)
from anchor.node.consistency import Consistency
from anchor.node.reads.listing import KeyPage, Moment, page_of
from anchor.replica.errors import Compacted, NodeError
from tests.raft.invariants import require

if TYPE_CHECKING:
    import random
    from collections.abc import Callable

    from anchor.api.http.responses import Answer as ApiAnswer
    from anchor.api.store import Store
    from anchor.client.connections import Request
    from anchor.fsm import Ending, KeyRange, KeyValue
    from tests.simulation.node import Node

REQUEST_MS = 2500.0
LOOK_MS = 30.0
SESSIONS_MAX = 100
LIMITS = Limits()

_REFUSALS = {
    Status.NO_SESSION: (410, "session_expired"),
    Status.SEQUENCE_GAP: (409, "sequence_gap"),
    Status.SEQUENCE_FORGOTTEN: (409, "sequence_forgotten"),
    Status.REUSED: (422, "sequence_reused"),
}


class Serving:
    """One copy of a request at one node; ``tell`` is called once, with what comes of it."""

    def __init__(
        self,
        node: Node,
        request: Request,
        chance: random.Random,
        tell: Callable[[Answer | Broken], None],
    ) -> None:
        self.deadline = (node.clock_ms() + REQUEST_MS) / 1000
        self._node = node
        self._request = request
        self._chance = chance
        self._tell = tell
        self._is_decided = False
        self._answer: Callable[[object], ApiAnswer | None] = lambda _: ok()

    def begin(self) -> None:
        """Do what is asked."""
        request, node = self._request, self._node
        path, _, query = request.path.partition("?")
        if path == "/status":
            node.do(lambda: self._finish(json_answer({"node_id": node.id, "cluster_id": "one"})))
        elif path == "/sessions":
            self._open_session()
        elif path.startswith("/sessions/"):
            close = CloseSession(*parse_id(path.rpartition("/")[2].encode()))
            node.write(encode_command(close), None, self)
        elif path == "/txn":
            self._transact()
        else:
            read = partial(self._list, query) if path == "/kv" else partial(self._read, path, query)
            self._answer = lambda _: read()
            node.read(Consistency.LINEARIZABLE, self)

    def resolve(self, outcome: object) -> None:
        """Hear what became of it: an error, a result, or None for who reads, or is cut off."""
        if self._is_decided:
            return
        self._is_decided = True
        self._node.served(self)
        if not self._node.up or (outcome is None and self._request.method != "GET"):
            self._tell(Broken("it broke off"))
            return
        try:
            if isinstance(outcome, NodeError):
                raise outcome
            answer = self._answer(outcome)
        except NodeError as error:
            answer = Problem(error.status, error.code, str(error)).answer(None)
        except Problem as problem:
            answer = problem.answer(None)
        if answer is not None:
            self._finish(answer)

    def _finish(self, answer: ApiAnswer) -> None:
        headers = HTTPMessage()
        for line in answer.headers.decode().splitlines():
            name, _, value = line.partition(": ")
            headers[name] = value
        self._tell(Answer(answer.status, headers, answer.body))

    # ----------------------------------------------------------------- writing

    def _open_session(self) -> None:
        ttl_ms = round(1000 * json.loads(self._request.body or b"")["ttl_seconds"])
        token = self._chance.getrandbits(64)

        def answer(result: object) -> ApiAnswer:
            assert isinstance(result, SessionResult)
            require(result.status is Status.DONE, "no place for a session", result)
            opened = str(SessionId(result.number, token))
            return json_answer({"session": opened, "ttl_seconds": result.ttl_ms / 1000})

        self._answer = answer
        self._node.write(encode_command(OpenSession(ttl_ms, token, SESSIONS_MAX)), None, self)

    def _transact(self) -> None:
        node, headers = self._node, self._request.headers
        if not node.replica.machine.revision:
            self._answer = _say_that_it_is_too_early
            node.read(Consistency.LINEARIZABLE, self)
            return
        transaction = Reading(LIMITS).transaction_of(json.loads(self._request.body or b""))
        number, acknowledged = int(headers["X-Sequence"]), int(headers["X-Acked"])
        once = InSession(
            session_id(*parse_id(headers["X-Session"].encode())),
            number,
            min(number - acknowledged, ANSWERS_KEPT),
            fingerprint_of(encode_command(transaction)),
        )

        def answer(result: object) -> ApiAnswer:
            assert isinstance(result, Result)
            if result.status is not Status.DONE:
                raise Problem(*_REFUSALS[result.status], "nothing was done")
            results = results_of(cast("Store", node.replica.machine), transaction, result)
            told = {"succeeded": result.existed, "revision": result.revision, "results": results}
            return json_answer(told)

        self._answer = answer
        command = encode_command(transaction._replace(once=once))
        node.transact(command, keys_of(transaction), self)

    # ----------------------------------------------------------------- reading

    def _list(self, query: str) -> ApiAnswer:
        listing = Listing(cast("Store", Present(self._node)), LIMITS)
        return listing(query.encode(), Consistency.LINEARIZABLE)

    def _read(self, path: str, query: str) -> ApiAnswer | None:
        """Read a key, or wait until it is another than it was: the answer comes later then."""
        key, machine = key_of(path.encode(), LIMITS.max_key_bytes), self._node.replica.machine
        if not query:
            return self._describe(key, machine.get(key))
        asked = parse_qs(query)
        since = int(asked["since"][0])
        if since < machine.compacted:
            raise Compacted(machine.compacted)
        ends_ms = self._node.clock_ms() + 1000 * seconds_of(asked["wait"][0].encode(), "wait")
        self._look(key, machine.get_as_of(key, since), ends_ms)
        return None

    def _look(self, key: bytes, before: KeyValue | None, ends_ms: float) -> None:
        found = self._node.replica.machine.get(key)
        is_news = (found and found.mod_index) != (before and before.mod_index)
        if is_news or self._node.clock_ms() >= ends_ms:
            self._finish(self._describe(key, found))
        else:
            self._node.after(LOOK_MS, partial(self._look, key, before, ends_ms))

    def _describe(self, key: bytes, found: KeyValue | None) -> ApiAnswer:
        if found is None:
            answer = not_found("there is no such key").answer(None)
        else:
            named = {"key": key.decode(), "key_encoding": "utf-8"}
            answer = json_answer({**named, **fields_of(found)})
        revision = revision_line(self._node.replica.machine.revision)
        return answer._replace(headers=answer.headers + revision)


def _say_that_it_is_too_early(_: object) -> ApiAnswer:
    """Say what a node does while it does not count revisions."""
    raise Problem(503, "upgrade_in_progress", "nothing was done", retryable=True)


class Present:
    """What a node has now, for the API to list."""

    def __init__(self, node: Node) -> None:
        self._node = node

    def keys(
        self, asked: KeyRange, limit: int, _: Consistency, _seconds: float, _revision: int = 0
    ) -> KeyPage:
        """List keys."""
        machine = self._node.replica.machine
        machine.write_out()
        moment = Moment(machine.applied_index, machine.revision)
        return page_of(list_keys(self._node.disk.state, asked), limit, moment)

    def seconds_left(self, _: Ending) -> float:
        """Say when a key ends: who wants a lock does not go by that."""
        return 0.0
