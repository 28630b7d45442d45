"""The subset of the HTTP API that locks need, served by a simulated node.

Parsing and response encoding use the real API code wherever that does not block.
"""

from __future__ import annotations

import json
import random
from collections.abc import Callable
from http.client import HTTPMessage
from urllib.parse import parse_qs

from anchor.api.http.responses import Problem, json_response, not_found, ok
from anchor.api.http.responses import Response as ApiAnswer
from anchor.api.http.revision_header import revision_header
from anchor.api.http.target import SessionId, parse_key, parse_session_id
from anchor.api.kv.transaction_parser import TransactionParser
from anchor.api.kv.transactions import operation_results
from anchor.api.kv.watch_format import value_fields
from anchor.api.limits import Limits
from anchor.client.http.connections import ConnectionBroken, Request, Response
from anchor.fsm import (
    MAX_CACHED_RESULTS,
    CloseSession,
    KeepAlive,
    OpenSession,
    Result,
    SessionResult,
    SessionSequence,
    Status,
    encode_command,
    fingerprint_of,
    session_id,
    written_keys,
)
from anchor.node.consistency import Consistency
from anchor.node.reads.session_keys import SessionKeys
from anchor.replica.errors import NodeError, NoLeader
from tests.simulation.workloads.http_stream import read_queue, state_of
from tests.simulation.world.etcd_store import machine_store
from tests.simulation.world.node import Node
from tests.support.raft.invariants import require

REQUEST_TIMEOUT_MS = 2500.0
MAX_SESSIONS = 100
LIMITS = Limits()

_ERRORS = {
    Status.NO_SESSION: (410, "session_expired"),
    Status.SEQUENCE_GAP: (409, "sequence_gap"),
    Status.SEQUENCE_TOO_OLD: (409, "sequence_forgotten"),
    Status.REUSED: (422, "sequence_reused"),
}


class RequestHandler:
    """Handles one attempt of a request at one node, and calls ``respond`` once."""

    def __init__(
        self,
        node: Node,
        request: Request,
        rng: random.Random,
        respond: Callable[[Response | ConnectionBroken], None],
    ) -> None:
        self.deadline = (node.clock_ms() + REQUEST_TIMEOUT_MS) / 1000
        self._node = node
        self._request = request
        self._rng = rng
        self._respond = respond
        self._is_resolved = False
        self._build_response: Callable[[object], ApiAnswer] = lambda _: ok()

    def handle(self) -> None:
        """Dispatch the request."""
        request, node = self._request, self._node
        path, _, query = request.path.partition("?")
        if path == "/status":
            node.do(lambda: self._finish(json_response({"node_id": node.id, "cluster_id": "one"})))
        elif path == "/readyz":
            node.do(lambda: self.resolve(None if node.raft.leader_id else NoLeader()))
        elif path == "/sessions":
            self._open_session()
        elif path.endswith("/keepalive"):
            self._keep_alive(parse_session_id(path.split("/")[2].encode()))
        elif path.startswith("/sessions/"):
            close = CloseSession(*parse_session_id(path.rpartition("/")[2].encode()))
            node.write(encode_command(close), None, self)
        elif path.startswith("/locks/"):
            self._build_response = lambda _: self._describe_lock(parse_qs(query))
            node.read(Consistency.LINEARIZABLE, self)
        elif path == "/txn":
            self._transact()
        else:
            self._build_response = lambda _: self._read(path)
            node.read(Consistency.LINEARIZABLE, self)

    def resolve(self, outcome: object) -> None:
        """Handle an error or a result. None means that a read may proceed, or a crash."""
        if self._is_resolved:
            return
        self._is_resolved = True
        self._node.remove_pending(self)
        if not self._node.up or (outcome is None and self._request.method != "GET"):
            self._respond(ConnectionBroken("the connection broke"))
            return
        try:
            if isinstance(outcome, NodeError):
                raise outcome
            response = self._build_response(outcome)
        except NodeError as error:
            response = Problem(error.status, error.code, str(error)).to_response(None)
        except Problem as problem:
            response = problem.to_response(None)
        self._finish(response)

    def _finish(self, response: ApiAnswer) -> None:
        headers = HTTPMessage()
        for line in response.headers.decode().splitlines():
            name, _, value = line.partition(": ")
            headers[name] = value
        self._respond(Response(response.status, headers, response.body))

    # ----------------------------------------------------------------- writing

    def _open_session(self) -> None:
        ttl_ms = round(1000 * json.loads(self._request.body or b"")["ttl_seconds"])
        token = self._rng.getrandbits(64)

        def build_response(result: object) -> ApiAnswer:
            assert isinstance(result, SessionResult)
            require(result.status is Status.DONE, "session limit reached", result)
            session = str(SessionId(result.number, token))
            return json_response({"session": session, "ttl_seconds": result.ttl_ms / 1000})

        self._build_response = build_response
        command = OpenSession(ttl_ms, token, MAX_SESSIONS, client=self._node.session_client("http"))
        self._node.write(encode_command(command), None, self)

    def _keep_alive(self, session: SessionId) -> None:
        def build_response(result: object) -> ApiAnswer:
            assert isinstance(result, SessionResult)
            if result.status is not Status.DONE:
                raise Problem(410, "session_expired", "nothing was done")
            if session.token % 4 == 0:  # as for a session with too many keys
                return json_response({})
            keys = SessionKeys(self._node.replica.machine)
            return json_response({"mod_revisions": keys.mod_revisions(session_id(*session))})

        self._build_response = build_response
        self._node.write(encode_command(KeepAlive(*session)), None, self)

    def _transact(self) -> None:
        node, headers = self._node, self._request.headers
        if not node.replica.machine.revision:
            self._build_response = _reject_before_upgrade
            node.read(Consistency.LINEARIZABLE, self)
            return
        transaction = TransactionParser(LIMITS).parse(json.loads(self._request.body or b""))
        number, acknowledged = int(headers["X-Sequence"]), int(headers["X-Acked"])
        once = SessionSequence(
            session_id(*parse_session_id(headers["X-Session"].encode())),
            number,
            min(number - acknowledged, MAX_CACHED_RESULTS),
            fingerprint_of(encode_command(transaction)),
        )

        def build_response(result: object) -> ApiAnswer:
            assert isinstance(result, Result)
            if result.status is not Status.DONE:
                raise Problem(*_ERRORS[result.status], "nothing was done")
            results = operation_results(machine_store(node.replica.machine), transaction, result)
            body = {"succeeded": result.existed, "revision": result.revision, "results": results}
            return json_response(body)

        self._build_response = build_response
        command = encode_command(transaction._replace(dedup=once))
        node.transact(command, written_keys(transaction), self)

    # ----------------------------------------------------------------- reading

    def _describe_lock(self, parameters: dict[str, list[str]]) -> ApiAnswer:
        if "key" in parameters:  # with 200, the transport attaches the stream
            is_holding = state_of(self._node, parameters["key"][0].encode()) == "holding"
            return ok()._replace(status=204 if is_holding else 200)
        keys = [*map(bytes.decode, read_queue(self._node, parameters["name"][0].encode()).holders)]
        return json_response(
            {"holders": len(keys), "key": "".join(keys[:1]), "key_encoding": "utf-8"}
        )

    def _read(self, path: str) -> ApiAnswer:
        key = parse_key(path.encode(), LIMITS.max_key_bytes)
        stored = self._node.replica.machine.get(key)
        if stored is None:
            response = not_found("there is no such key").to_response(None)
        else:
            named = {"key": key.decode(), "key_encoding": "utf-8"}
            response = json_response({**named, **value_fields(stored)})
        revision = revision_header(self._node.replica.machine.revision)
        return response._replace(headers=response.headers + revision)


def _reject_before_upgrade(_: object) -> ApiAnswer:
    """Respond as a node does before the cluster has revisions."""
    raise Problem(503, "upgrade_in_progress", "nothing was done", retryable=True)
