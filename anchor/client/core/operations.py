"""Every API call as a coroutine. Both clients are built from these.

The coroutines wait only through the ``connections`` and ``sleep`` that the client supplies.
"""

from __future__ import annotations

import copy
import json
import os
import random
import socket
from typing import TYPE_CHECKING, Any, Generic, TypeAlias, TypeVar
from urllib.parse import quote, urlencode

from anchor.client.clock import clock
from anchor.client.connections import ConnectionBroken, NotSent, Request
from anchor.client.core.arguments import (
    check_seconds,
    message_headers,
    to_body,
    to_bytes,
    to_int,
    to_parameter,
    to_revision,
)
from anchor.client.core.elections import LeaderObserver
from anchor.client.core.idempotent_writes import IdempotentWriter
from anchor.client.core.lock_protocol import LockProtocol
from anchor.client.core.lock_queue import LockQueue
from anchor.client.core.log_index import DeletedCount, LogIndex
from anchor.client.core.members import members_in, peers_in
from anchor.client.core.responses import (
    TryAgain,
    json_object,
    mod_index_of,
    not_anchor,
    revision_of,
)
from anchor.client.core.retry import MEMBERS, STATUS, RetryingCaller, TimeBudget
from anchor.client.core.watch_resume import ResumingWatch
from anchor.client.endpoints import Endpoints
from anchor.client.entries import Entry, KeyPage, entry_of, page_of, path_of
from anchor.client.errors import (
    ClientError,
    CommitUnknown,
    PreconditionFailed,
    Refused,
    Unreachable,
)
from anchor.client.history.points import to_point
from anchor.client.history.queries import read_point
from anchor.client.history.reader import resolve
from anchor.client.items.reader import ItemReader
from anchor.client.sessions import MAX_TTL_SECONDS, TTL_SECONDS, SessionPool
from anchor.client.transactions import Outcome, checked_part, outcome_of, ttl_text

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Mapping

    from anchor.client.connections import ConnectionPool, Response
    from anchor.client.core.credentials import Credentials
    from anchor.client.history.points import Point, PointLike
    from anchor.client.history.reader import Call

LEADER_STATUS_SECONDS = 1.0
TIMEOUT_SECONDS = 10.0
"""Exceeds the 5 s that a node waits for a leader, so that its error response arrives."""

_READY = Request("GET", "/readyz")

W = TypeVar("W")
Send: TypeAlias = "Callable[[Request, TimeBudget], Awaitable[Response]]"
"""Retries a request until it has a final response."""


class Operations(Generic[W]):
    """The API of a client. ``make_watch`` creates the client's type of watch iterator."""

    def __init__(  # noqa: PLR0913 - the client's options and its I/O
        self,
        endpoints: tuple[str, ...],
        *,
        timeout: float,
        patience: float,
        sessions: bool,
        sleep: Callable[[float], Awaitable[None]],
        connections: ConnectionPool,
        credentials: Credentials | None,
        make_watch: Callable[[ResumingWatch], W],
    ) -> None:
        check_seconds(timeout, "timeout")
        check_seconds(patience, "patience")
        self.endpoints = endpoints
        self.timeout = timeout
        self.patience = patience
        self._endpoints = Endpoints(endpoints, None if credentials is None else credentials.resolve)
        self._make_watch = make_watch
        self._connections = connections
        self._caller = RetryingCaller(
            self._endpoints,
            self._connections,
            random.Random(),  # noqa: S311 - jitter, not a secret
            sleep,
            discovers_members=sessions,
        )
        ttl_seconds = min(max(TTL_SECONDS, 4 * timeout), MAX_TTL_SECONDS)
        self._sessions = SessionPool(self._caller, ttl_seconds) if sessions else None
        self._writer = IdempotentWriter(self._caller, self._sessions)
        self._send: Send = self._caller.call
        self._send_write: Send = self._writer.write

    async def close(self) -> None:
        """Delete the sessions, within about a second, and close idle connections.

        The client remains usable, but no longer keeps sessions or connections.
        """
        try:
            if self._sessions is not None:
                await self._sessions.close()
        finally:
            self._connections.close()

    # ----------------------------------------------------------------- keys

    async def get(
        self,
        key: str | bytes,
        *,
        consistency: str | None = None,
        revision: int | None = None,
        at: PointLike | None = None,
        timeout: float | None = None,
    ) -> bytes | None:
        """Return a key's value, or None if the key does not exist.

        ``consistency`` is "linearizable" (the default), "lease" or "stale". ``revision`` reads the
        value at that revision, and ``at`` at a revision, an age or a time. Both raise Compacted for
        a point before the retained history.
        """
        response = await self._read(key, consistency, read_point(revision, at), timeout)
        return None if response is None else response.body

    async def entry(
        self,
        key: str | bytes,
        *,
        consistency: str | None = None,
        revision: int | None = None,
        at: PointLike | None = None,
        timeout: float | None = None,
    ) -> Entry | None:
        """Return a key's value and metadata, or None if the key does not exist."""
        point = read_point(revision, at)
        response = await self._read(key, consistency, point, timeout, Accept="application/json")
        return None if response is None else entry_of(response)

    async def keys(  # noqa: PLR0913 - listing options
        self,
        prefix: str | bytes = b"",
        *,
        after: str | bytes | None = None,
        limit: int = 1000,
        delimiter: str | bytes = b"",
        consistency: str | None = None,
        revision: int | None = None,
        at: PointLike | None = None,
        timeout: float | None = None,
    ) -> KeyPage:
        """List up to ``limit`` keys that start with ``prefix`` and sort after ``after``.

        Keys with a ``delimiter`` after the prefix are grouped into one entry. If the page's
        ``next`` is not None, pass it as ``after`` to get the next page. ``revision`` or ``at``
        lists the keys at that point; for the next page, pass this page's ``revision``.
        """
        parameters = {
            **_given(prefix=prefix, after=after),
            "limit": str(limit),
            **_given(delimiter=delimiter),
        }
        call = self._one_read(consistency, timeout)
        if (point := read_point(revision, at)) is not None:
            parameters["revision"] = str(await _revision_of(point, call))
        query = urlencode({name: value for name, value in parameters.items() if value})
        return page_of(await call(Request("GET", f"/kv?{query}")))

    def item_reader(
        self,
        prefix: str | bytes,
        revision: int | None = None,
        consistency: str | None = None,
        timeout: float | None = None,
        at: PointLike | None = None,
    ) -> ItemReader:
        """Return a reader for the entries below a prefix. ``timeout`` applies to each request."""
        call = self.page_reads(consistency, timeout)
        return ItemReader(call, to_bytes(prefix, "prefix"), read_point(revision, at))

    async def revision_at(
        self, point: PointLike, *, consistency: str | None = None, timeout: float | None = None
    ) -> int:
        """Return the revision that was current at a point: a revision, an age or a time.

        Raises Compacted for a point before the retained history.
        """
        return await resolve(self._one_read(consistency, timeout), to_point(point, "point"))

    def page_reads(self, consistency: str | None, timeout: float | None) -> Call:
        """Return a function that sends reads, each with its own deadline."""
        return lambda request: self._call(_with_consistency(request, consistency), timeout)

    def _one_read(self, consistency: str | None, timeout: float | None) -> Call:
        """Return a function that sends the requests of one read, within one deadline."""
        budget = self._budget(timeout)
        return lambda request: self._send(_with_consistency(request, consistency), budget)

    async def put(
        self,
        key: str | bytes,
        value: str | bytes,
        *,
        ttl: float | None = None,
        message: str | None = None,
        timeout: float | None = None,
    ) -> LogIndex:
        """Set a key's value and return its new ``mod_index``, which also has the ``revision``.

        With ``ttl``, the key expires that many seconds after this write. ``message``, which every
        write accepts, is recorded in the history with the change.
        """
        request = Request("PUT", _path(key, ttl), to_body(value, "value"), message_headers(message))
        return await self._put(request, timeout)

    async def put_if(  # noqa: PLR0913 - write options
        self,
        key: str | bytes,
        value: str | bytes,
        mod_index: int,
        *,
        ttl: float | None = None,
        message: str | None = None,
        timeout: float | None = None,
    ) -> LogIndex:
        """Compare-and-swap: ``put`` only if the key has this ``mod_index`` (0: does not exist).

        Returns the new ``mod_index``. Raises PreconditionFailed with the current one.
        """
        request = Request("PUT", _path(key, ttl), to_body(value, "value"), message_headers(message))
        if mod_index is False or to_int(mod_index, "mod_index") == 0:
            return await self._put(request.with_headers(If_None_Match="*"), timeout)
        return await self._put(request.with_headers(If_Match=_etag(mod_index)), timeout)

    async def delete(
        self, key: str | bytes, *, message: str | None = None, timeout: float | None = None
    ) -> None:
        """Delete a key. Deleting a missing key is not an error."""
        await self._write(Request("DELETE", _path(key), None, message_headers(message)), timeout)

    async def delete_if(
        self,
        key: str | bytes,
        mod_index: int,
        *,
        message: str | None = None,
        timeout: float | None = None,
    ) -> None:
        """Delete a key only if it has this ``mod_index``. Raises PreconditionFailed."""
        headers = {"If-Match": _etag(mod_index), **message_headers(message)}
        await self._write(Request("DELETE", _path(key), None, headers), timeout)

    async def delete_prefix(
        self, prefix: str | bytes, *, message: str | None = None, timeout: float | None = None
    ) -> DeletedCount:
        """Delete all keys with a prefix and return their count, an ``int`` with a ``revision``.

        This is not atomic: keys are deleted in batches of a few thousand, each with its own
        ``timeout``. Readers can see a partial result, and an error leaves the remaining keys.
        """
        prefix = to_parameter(prefix, "prefix")
        if not prefix:
            raise ValueError("an empty prefix would delete all keys")
        path = f"/kv?{urlencode({'prefix': prefix})}"
        request = Request("DELETE", path, None, message_headers(message))
        count = first_revision = 0
        while True:
            response = await self._write(request, timeout)
            result = json_object(response)
            deleted = result.get("deleted")
            revision = result.get("revision", 0)
            if not isinstance(deleted, int) or not isinstance(revision, int):
                raise not_anchor(response)
            count += deleted
            first_revision = first_revision or revision
            if result.get("next") is None:
                total = DeletedCount(count)
                total.first_revision, total.revision = first_revision, revision
                return total

    async def txn(
        self,
        if_: Iterable[Mapping[str, Any]] = (),
        then: Iterable[Mapping[str, Any]] = (),
        else_: Iterable[Mapping[str, Any]] = (),
        *,
        message: str | None = None,
        timeout: float | None = None,
    ) -> Outcome:
        """Atomically run ``then`` if all conditions in ``if_`` are true, otherwise ``else_``.

        Build conditions and operations with :class:`~anchor.client.transactions.Key`.
        """
        parts = {"if_": if_, "then": then, "else_": else_}
        body = {name.rstrip("_"): checked_part(part, name) for name, part in parts.items()}
        return outcome_of(await self._transact(json.dumps(body).encode(), message, timeout))

    async def txn_json(
        self, transaction: bytes, *, message: str | None = None, timeout: float | None = None
    ) -> dict[str, Any]:
        """Run a transaction given as the JSON body of ``POST /txn``; return the JSON response."""
        body = to_body(transaction, "transaction")
        return json_object(await self._transact(body, message, timeout))

    def watch(  # noqa: PLR0913 - the watch options and two callbacks
        self,
        key: str | bytes | None = None,
        prefix: str | bytes | None = None,
        since: int | None = None,
        previous: bool = False,  # noqa: FBT001, FBT002 - positional use is part of the API
        *,
        on_lost: Callable[[ClientError], None] | None = None,
        on_quiet: Callable[[int], None] | None = None,
    ) -> W:
        """Return an iterator over the changes to a key, to a prefix, or to all keys.

        It yields every change after the revision ``since``; by default, every change made after
        this call returns. With ``previous``, changes include the replaced entry. The watch fails
        over to other nodes and retries indefinitely; ``on_lost`` is called with the error if it
        cannot reconnect within the timeout. While nothing changes, ``on_quiet`` is called every few
        seconds with the revision up to which all changes were delivered. Raises Compacted, now or
        during iteration, if undelivered changes were compacted.
        """
        if key is not None and prefix is not None:
            raise ValueError("watch either a key or a prefix")
        query = _given(key=key, prefix=prefix, previous="true" if previous else None)
        if since is not None:
            query["since"] = b"%d" % to_revision(since, "since")
        timeouts = (self.timeout, self.patience)
        return self._make_watch(ResumingWatch(self._caller, query, timeouts, on_lost, on_quiet))

    def follow_prefix(
        self,
        prefix: bytes,
        since: int,
        on_lost: Callable[[ClientError], None],
        on_quiet: Callable[[int], None],
    ) -> ResumingWatch:
        """Return a watch for use in coroutines, which has not started yet."""
        query = {"prefix": prefix, "since": b"%d" % since}
        return ResumingWatch(self._caller, query, (self.timeout, self.patience), on_lost, on_quiet)

    def reading_through(
        self, connections: ConnectionPool, sleep: Callable[[float], Awaitable[None]]
    ) -> Operations[W]:
        """Return a copy whose reads and watches use this I/O. It shares the known endpoints."""
        rng = random.Random()  # noqa: S311 - jitter, not a secret
        caller = RetryingCaller(self._endpoints, connections, rng, sleep, discovers_members=False)
        reader = copy.copy(self)
        reader._caller, reader._send = caller, caller.call  # noqa: SLF001 - of the same class
        return reader

    def lines_of(self, name: str | bytes) -> LockQueue:
        """Return a reader for a lock's queue of holder and waiters."""
        return LockQueue(self._caller, name, (self.timeout, self.patience))

    def holding(
        self, name: str | bytes, value: str | bytes | None, ttl: float, limit: int = 1
    ) -> LockProtocol:
        """Return the object that acquires and renews a lock; ``value`` identifies the holder."""
        holder = f"process {os.getpid()} on {socket.gethostname()}" if value is None else value
        return LockProtocol(self._caller, self.lines_of(name), holder, ttl, limit)

    def observe_leader(self, name: str | bytes) -> LeaderObserver:
        """Return an observer of a lock's successive holders."""
        queue = self.lines_of(name)
        changes = ResumingWatch(self._caller, {"prefix": queue.prefix}, queue.timeouts, None, None)
        return LeaderObserver(self._caller, queue, changes)

    async def load(
        self, lines: bytes, *, message: str | None = None, timeout: float | None = None
    ) -> None:
        """Write many keys, given as JSON lines in the format of ``POST /kv``.

        Lines are applied in order, not atomically. If a node reports that it stopped partway, all
        lines are sent again, so other clients should not write these keys meanwhile. Refused
        reports ``lines_done``. After CommitUnknown, any number of lines may have been applied, and
        more may follow.
        """
        headers = {"Content-Type": "application/x-ndjson", **message_headers(message)}
        body = to_body(lines, "lines", accepts_list=True)
        await self._call(Request("POST", "/kv", body, headers), timeout)

    # ----------------------------------------------------------------- cluster

    async def status(
        self, endpoint: str | None = None, *, timeout: float | None = None
    ) -> dict[str, Any]:
        """Return the status of the node at ``endpoint``, or of any node."""
        if endpoint is None:
            return json_object(await self._call(STATUS, timeout))
        return await self._call_once(endpoint, STATUS, self._seconds(timeout))

    async def see_that_it_works(self, endpoint: str) -> None:
        """Raise ConnectionBroken unless the endpoint responds to a status request promptly."""
        await self._caller.check_alive(self._endpoints.endpoint_for(endpoint))

    async def why_not_ready(self, endpoint: str, *, timeout: float | None = None) -> str | None:
        """Return why a node is not ready to serve, or None if it is ready."""
        try:
            endpoint = self._endpoints.endpoint_for(endpoint)
            await self._caller.call_once(endpoint, _READY, self._seconds(timeout))
        except (NotSent, ConnectionBroken) as error:
            raise Unreachable(str(error)) from None
        except TryAgain as retry:
            return str(retry.error)
        except Refused as rejection:
            return str(rejection)
        return None

    async def events(self, endpoint: str, since: int = 0, *, wait: float = 0.0) -> dict[str, Any]:
        """Return a node's events after number ``since``. Pass the result's ``next`` to continue.

        With ``wait``, this long-polls for up to that many seconds until there is an event.
        """
        request = Request("GET", f"/events?since={since}&wait={wait:g}")
        return await self._call_once(endpoint, request, wait + self.timeout)

    async def members(self, *, timeout: float | None = None) -> list[dict[str, Any]]:
        """List the members, as seen by the leader if it is reachable.

        Each has at least ``id``, ``role`` and ``connected``. Only the leader reports
        ``match_index`` and ``lag`` (in entries). Raises Refused (``wrong_cluster``) if every
        responding node appears to be in the wrong cluster.
        """
        budget = self._budget(timeout)
        try:
            status = json_object(await self._send(STATUS, budget))
        except Refused as rejection:
            if rejection.code != "forbidden":
                raise
            result = json_object(await self._send(MEMBERS, budget))  # allowed for any user
            return list(result.get("members", ()))
        if reason := status.get("wrong_cluster"):
            raise Refused("wrong_cluster", str(reason), 503)
        leader = status.get("leader_id")
        if leader and leader != status.get("node_id"):
            status = await self._status_of_leader(leader, status, budget) or status
        return members_in(status)

    async def join(
        self,
        member_id: str,
        address: str,
        *,
        http_address: str = "",
        voter: bool = True,
        timeout: float | None = None,
    ) -> None:
        """Add the node at a peer address to the cluster. Safe to retry."""
        body = {"id": member_id, "addr": address, "voter": voter}
        if http_address:
            body["http_addr"] = http_address
        await self._post("/join", body, timeout)

    async def remove(self, member_id: str, *, timeout: float | None = None) -> None:
        """Remove a member. Removing a node that is not a member is not an error."""
        await self._post("/remove", {"id": member_id}, timeout)

    async def promote(self, member_id: str, *, timeout: float | None = None) -> None:
        """Promote a learner to voter. Safe to retry."""
        await self._post(f"/members/{quote(member_id, safe='')}/promote", {}, timeout)

    async def replace_members(
        self,
        members: Iterable[Mapping[str, Any]],
        *,
        force: bool = False,
        timeout: float | None = None,
    ) -> None:
        """Atomically set the members; each has ``id``, ``addr`` and optionally ``voter``."""
        await self._post("/members", {"members": list(members), "force": force}, timeout)

    async def leader(self, *, timeout: float | None = None) -> dict[str, Any]:
        """Return the leader's ``leader_id``, ``http_address`` and ``term``. Raises NoLeader."""
        return json_object(await self._call(Request("GET", "/leader"), timeout))

    async def transfer_leadership(
        self, member_id: str = "", *, timeout: float | None = None
    ) -> dict[str, Any]:
        """Transfer leadership to this voter, or to any other; return the new ``leader()``."""
        body = {"id": member_id} if member_id else {}
        return json_object(await self._post("/leader", body, timeout))

    async def administer(
        self,
        method: str,
        path: str,
        content: Mapping[str, Any] | None = None,
        *,
        timeout: float | None = None,
    ) -> dict[str, Any]:
        """Send a request to a user or token route; see the manual's security page."""
        if content is not None and isinstance(content.get("revision"), LogIndex):
            content = {**content, "revision": to_revision(content["revision"], "revision")}
        body = None if content is None else json.dumps(content).encode()
        response = await self._call(Request(method, path, body), timeout)
        if response.status == 404:
            raise Refused("not_found", f"{path} does not exist", 404)
        return {} if response.body == b"OK" else json_object(response)

    async def _call(self, request: Request, timeout: float | None) -> Response:
        return await self._send(request, self._budget(timeout))

    async def _call_once(self, endpoint: str, request: Request, seconds: float) -> dict[str, Any]:
        """Send a request to one endpoint, without retries."""
        try:
            endpoint = self._endpoints.endpoint_for(endpoint)
            return json_object(await self._caller.call_once(endpoint, request, seconds))
        except (NotSent, ConnectionBroken) as error:
            raise Unreachable(str(error)) from None
        except TryAgain as retry:
            raise retry.error from None

    async def _post(self, path: str, body: Mapping[str, Any], timeout: float | None) -> Response:
        return await self._call(Request("POST", path, json.dumps(body).encode()), timeout)

    async def _write(self, request: Request, timeout: float | None) -> Response:
        response = await self._send_write(request, self._budget(timeout))
        if response.status == 412:
            # The response names the current revision, not that of the key's last write.
            mod_index = mod_index_of(response)
            raise PreconditionFailed(None if mod_index is None else LogIndex(mod_index))
        return response

    async def _transact(
        self, transaction: bytes, message: str | None, timeout: float | None
    ) -> Response:
        headers = {"Content-Type": "application/json", **message_headers(message)}
        return await self._write(Request("POST", "/txn", transaction, headers), timeout)

    async def _put(self, request: Request, timeout: float | None) -> LogIndex:
        response = await self._write(request, timeout)
        mod_index = mod_index_of(response)
        if mod_index is None:
            raise CommitUnknown("the response has no ETag; is this an anchor node?")
        return LogIndex(mod_index, revision_of(response))

    async def _read(
        self,
        key: str | bytes,
        consistency: str | None,
        point: int | Point | None,
        timeout: float | None,
        **headers: str,
    ) -> Response | None:
        path, call = _path(key), self._one_read(consistency, timeout)
        if point is not None:
            path += f"?revision={await _revision_of(point, call)}"
        response = await call(Request("GET", path).with_headers(**headers))
        return None if response.status == 404 else response

    def _budget(self, timeout: float | None) -> TimeBudget:
        return TimeBudget.start(self._seconds(timeout), self.patience)

    def _seconds(self, timeout: float | None) -> float:
        if timeout is None:
            return self.timeout
        check_seconds(timeout, "timeout")
        return timeout

    async def _status_of_leader(
        self, leader: str, known_status: dict[str, Any], budget: TimeBudget
    ) -> dict[str, Any] | None:
        """Fetch the leader's status from its advertised address, or from one of the endpoints."""
        advertised = [
            str(peer["http_address"])
            for peer in peers_in(known_status)
            if peer.get("id") == leader and peer.get("http_address")
        ]
        for endpoint in dict.fromkeys((*advertised, *self.endpoints)):
            if clock() >= budget.deadline:
                break
            seconds = min(budget.remaining, LEADER_STATUS_SECONDS)
            try:
                status = await self.status(endpoint, timeout=seconds)
            except (ClientError, ValueError):
                continue
            # Another cluster may have a member with the same ID.
            is_same_cluster = status.get("cluster_id") == known_status.get("cluster_id")
            if status.get("node_id") == leader and is_same_cluster:
                return status
        return None


def _path(key: str | bytes, ttl_seconds: float | None = None) -> str:
    path = path_of(key)
    return path if ttl_seconds is None else f"{path}?ttl={ttl_text(ttl_seconds)}"


def _with_consistency(request: Request, consistency: str | None) -> Request:
    return request if consistency is None else request.with_headers(X_Consistency=consistency)


async def _revision_of(point: int | Point, call: Call) -> int:
    """Resolve a point in a request of its own, because old nodes could ignore ``at=``."""
    return point if isinstance(point, int) else await resolve(call, point)


def _given(**arguments: str | bytes | None) -> dict[str, bytes]:
    """Return the optional arguments that are not None, as bytes. Raises TypeError."""
    return {name: to_parameter(each, name) for name, each in arguments.items() if each is not None}


def _etag(mod_index: int) -> str:
    if to_int(mod_index, "mod_index") < 1:
        raise ValueError("mod_index must be at least 1")
    return f'"{mod_index}"'
