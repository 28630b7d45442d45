"""All that can be asked of a cluster, as coroutines: what both clients do.

They wait in two ways only, which are given to them: for answers, on ``connections``, and between
two tries, with ``sleep``.
"""

from __future__ import annotations

import json
import os
import random
import socket
from typing import TYPE_CHECKING, Any, Generic, TypeAlias, TypeVar
from urllib.parse import quote_from_bytes, urlencode

from anchor.client.clock import clock
from anchor.client.connections import Broken, NotSent, Request
from anchor.client.core.elections import Succession
from anchor.client.core.idempotent_writes import Writes
from anchor.client.core.lock_protocol import Holding, Lines
from anchor.client.core.members import members_in, peers_in
from anchor.client.core.responses import TryAgain, json_object, mod_index_of, not_anchor
from anchor.client.core.retry import MEMBERS, STATUS, Calls, Span
from anchor.client.core.watch_resume import Following
from anchor.client.endpoints import Endpoints
from anchor.client.entries import Entry, KeyPage, entry_of, page_of, path_of
from anchor.client.errors import (
    ClientError,
    CommitUnknown,
    PreconditionFailed,
    Refused,
    Unreachable,
)
from anchor.client.sessions import TTL_SECONDS, TTL_SECONDS_MAX, Sessions
from anchor.client.transactions import Outcome, outcome_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Mapping

    from anchor.client.connections import Answer, Connections
    from anchor.client.core.credentials import Credentials

ASK_LEADER_SECONDS = 1.0
TIMEOUT_SECONDS = 10.0
"""Longer than the 5 s a node waits for a leader, so that its reasoned answer arrives."""

W = TypeVar("W")
Settle: TypeAlias = "Callable[[Request, Span], Awaitable[Answer]]"
"""What tries until an answer settles a request."""


class Asking(Generic[W]):
    """What a client does; ``watch_of`` makes a watch of it."""

    def __init__(  # noqa: PLR0913 - what a client is told, and how it waits
        self,
        endpoints: tuple[str, ...],
        *,
        timeout: float,
        patience: float,
        sessions: bool,
        sleep: Callable[[float], Awaitable[None]],
        connections: Connections,
        credentials: Credentials | None,
        watch_of: Callable[[Following], W],
    ) -> None:
        self.endpoints = endpoints
        self.timeout = timeout
        self.patience = patience
        self._endpoints = Endpoints(endpoints, None if credentials is None else credentials.resolve)
        self._watch_of = watch_of
        self._connections = connections
        self._calls = Calls(
            self._endpoints,
            self._connections,
            random.Random(),  # noqa: S311 - jitter, not a secret
            sleep,
            looks_around=sessions,
        )
        ttl_seconds = min(max(TTL_SECONDS, 4 * timeout), TTL_SECONDS_MAX)
        self._sessions = Sessions(self._calls, ttl_seconds) if sessions else None
        self._writes = Writes(self._calls, self._sessions)
        self._settle: Settle = self._calls.call
        self._settle_write: Settle = self._writes.write

    async def close(self) -> None:
        """Delete the sessions, within about a second, and close idle connections.

        The client can no longer keep any, but still works.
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
        timeout: float | None = None,
    ) -> bytes | None:
        """Read a key; None where there is no such key.

        ``consistency`` is "linearizable" (what nodes do unless asked), "lease" or "stale". With
        ``revision`` it is read as it was then; raises Compacted if that is forgotten.
        """
        answer = await self._read(key, consistency, revision, timeout)
        return None if answer is None else answer.body

    async def entry(
        self,
        key: str | bytes,
        *,
        consistency: str | None = None,
        revision: int | None = None,
        timeout: float | None = None,
    ) -> Entry | None:
        """Read a key with its indexes and its version; None where there is no such key."""
        answer = await self._read(key, consistency, revision, timeout, Accept="application/json")
        return None if answer is None else entry_of(answer)

    async def keys(  # noqa: PLR0913 - each narrows what is listed
        self,
        prefix: str | bytes = b"",
        *,
        after: str | bytes | None = None,
        limit: int = 1000,
        delimiter: str | bytes = b"",
        consistency: str | None = None,
        revision: int | None = None,
        timeout: float | None = None,
    ) -> KeyPage:
        """List the keys that begin with ``prefix`` and come behind ``after``, in order.

        Those that go on after a ``delimiter`` are one entry together. At most ``limit`` come at
        once; the next ones, if ``next`` is not None, with that for ``after``. With ``revision``
        they are those that there were then.
        """
        asked = {"prefix": prefix, "after": after, "limit": str(limit), "delimiter": delimiter}
        if revision is not None:
            asked["revision"] = str(revision)
        query = urlencode({name: value for name, value in asked.items() if value})
        headers = {} if consistency is None else {"X_Consistency": consistency}
        return page_of(await self._call(Request("GET", f"/kv?{query}").having(**headers), timeout))

    async def put(
        self,
        key: str | bytes,
        value: str | bytes,
        *,
        ttl: float | None = None,
        timeout: float | None = None,
    ) -> int:
        """Store a value under a key; returns its new ``mod_index``.

        It is there for ``ttl`` seconds, and for as long again with each such write; or else stays.
        """
        return await self._put(Request("PUT", _path(key, ttl), _body(value)), timeout)

    async def put_if(
        self,
        key: str | bytes,
        value: str | bytes,
        mod_index: int,
        *,
        ttl: float | None = None,
        timeout: float | None = None,
    ) -> int:
        """Do as ``put`` if the key's ``mod_index`` is this one, 0: if it is not there.

        Returns the new one. Raises PreconditionFailed, which has the current one.
        """
        request = Request("PUT", _path(key, ttl), _body(value))
        if mod_index == 0:
            return await self._put(request.having(If_None_Match="*"), timeout)
        return await self._put(request.having(If_Match=_etag(mod_index)), timeout)

    async def delete(self, key: str | bytes, *, timeout: float | None = None) -> None:
        """Delete a key; one that is not there is fine."""
        await self._write(Request("DELETE", _path(key)), timeout)

    async def delete_if(
        self, key: str | bytes, mod_index: int, *, timeout: float | None = None
    ) -> None:
        """Delete a key if its ``mod_index`` is this one; raises PreconditionFailed."""
        await self._write(Request("DELETE", _path(key)).having(If_Match=_etag(mod_index)), timeout)

    async def delete_prefix(self, prefix: str | bytes, *, timeout: float | None = None) -> int:
        """Delete all keys that begin so; returns how many there were.

        Some thousands at a time, each time with a ``timeout`` of its own. Whoever looks meanwhile
        sees a part of them; if it raises an error the rest is still there.
        """
        if not prefix:
            raise ValueError("the prefix is empty: that would be all keys")
        request = Request("DELETE", f"/kv?{urlencode({'prefix': prefix})}")
        count = 0
        while True:
            answer = await self._write(request, timeout)
            told = json_object(answer)
            deleted = told.get("deleted")
            if not isinstance(deleted, int):
                raise not_anchor(answer)
            count += deleted
            if told.get("next") is None:
                return count

    async def txn(
        self,
        if_: Iterable[Mapping[str, Any]] = (),
        then: Iterable[Mapping[str, Any]] = (),
        else_: Iterable[Mapping[str, Any]] = (),
        *,
        timeout: float | None = None,
    ) -> Outcome:
        """Do all that follows ``then`` at once if all conditions hold, and ``else_`` otherwise.

        :class:`~anchor.client.transactions.Key` writes conditions and operations.
        """
        parts = {"if": if_, "then": then, "else": else_}
        written = {name: [dict(each) for each in part] for name, part in parts.items()}
        return outcome_of(await self._transact(json.dumps(written).encode(), timeout))

    async def txn_json(self, transaction: bytes, *, timeout: float | None = None) -> dict[str, Any]:
        """Do one that is written as ``POST /txn`` takes it; returns what that answers."""
        return json_object(await self._transact(transaction, timeout))

    def watch(  # noqa: PLR0913 - what to follow, and two to be told of what is no change
        self,
        key: str | bytes | None = None,
        prefix: str | bytes | None = None,
        since: int | None = None,
        previous: bool = False,  # noqa: FBT001, FBT002 - one of several names for what is told
        *,
        on_lost: Callable[[ClientError], None] | None = None,
        on_quiet: Callable[[int], None] | None = None,
    ) -> W:
        """Follow a key, those that begin with ``prefix``, or all: an iterator of changes.

        It gives every change after the revision ``since``; without that, each from now on: what is
        written once this has returned. With ``previous`` they say what they replaced. It goes on
        through failures, with other nodes, however long that takes; ``on_lost`` is called with the
        reason when none has been found within the timeout. While nothing changes, ``on_quiet`` is
        called every few seconds with the revision up to which all has been given. Raises Compacted,
        here or later, when changes are forgotten that it has not given yet.
        """
        if key is not None and prefix is not None:
            raise ValueError("watch either a key or a prefix")
        asked = {"key": key, "prefix": prefix, "previous": "true" if previous else None}
        if since is not None:
            asked["since"] = str(since)
        given = {name: value for name, value in asked.items() if value is not None}
        seconds = (self.timeout, self.patience)
        return self._watch_of(Following(self._calls, given, seconds, on_lost, on_quiet))

    def lines_of(self, name: str | bytes) -> Lines:
        """Give what reads who has a lock, and who waits for it."""
        return Lines(self._calls, name, (self.timeout, self.patience))

    def holding(self, name: str | bytes, value: str | bytes | None, ttl: float) -> Holding:
        """Give what gets a lock and keeps it; its value says who that is."""
        who = f"process {os.getpid()} on {socket.gethostname()}" if value is None else value
        return Holding(self._calls, self.lines_of(name), who, ttl)

    def succession(self, name: str | bytes) -> Succession:
        """Give what follows who has a lock."""
        lines = self.lines_of(name)
        following = Following(self._calls, {"prefix": lines.prefix}, lines.seconds, None, None)
        return Succession(self._calls, lines, following)

    async def load(self, lines: bytes, *, timeout: float | None = None) -> None:
        """Write many keys: a line of JSON for each, as ``POST /kv`` takes them.

        In their order, not at once. All are sent again if a node says that it stopped halfway, so
        other clients should leave those keys alone meanwhile. Refused has the ``lines_done``. After
        CommitUnknown nobody knows how many are done, and the rest may still follow.
        """
        headers = {"Content-Type": "application/x-ndjson"}
        await self._call(Request("POST", "/kv", lines, headers), timeout)

    # ----------------------------------------------------------------- the cluster

    async def status(
        self, endpoint: str | None = None, *, timeout: float | None = None
    ) -> dict[str, Any]:
        """Ask how a node is: the given endpoint alone, or any."""
        if endpoint is None:
            return json_object(await self._call(STATUS, timeout))
        return await self._ask(endpoint, STATUS, self._seconds(timeout))

    async def see_that_it_works(self, endpoint: str) -> None:
        """Raise Broken if an endpoint does not even say how it is; for who waits long for it."""
        await self._calls.see_that_it_works(self._endpoints.name(endpoint))

    async def why_not_ready(self, endpoint: str, *, timeout: float | None = None) -> str | None:
        """Ask one node whether it is fit to serve; None if it is, else why it is not."""
        try:
            endpoint = self._endpoints.name(endpoint)
            await self._calls.ask(endpoint, Request("GET", "/readyz"), self._seconds(timeout))
        except (NotSent, Broken) as error:
            raise Unreachable(str(error)) from None
        except TryAgain as again:
            return str(again.error)
        except Refused as refused:
            return str(refused)
        return None

    async def events(self, endpoint: str, since: int = 0, *, wait: float = 0.0) -> dict[str, Any]:
        """Ask one node what happened after the event of this number; ``next`` is for next time.

        With ``wait`` the answer comes as soon as there is an event, or after so many seconds.
        """
        request = Request("GET", f"/events?since={since}&wait={wait:g}")
        return await self._ask(endpoint, request, wait + self.timeout)

    async def members(self, *, timeout: float | None = None) -> list[dict[str, Any]]:
        """List the members, as the leader sees them where it can be found.

        Each has at least ``id``, ``role`` and ``connected``; ``match_index`` and ``lag`` (in
        entries) are known to the leader alone. Raises Refused ``wrong_cluster`` where all that
        answer seem to belong to another cluster than the one they are in.
        """
        span = Span.of(self._seconds(timeout), self.patience)
        try:
            status = json_object(await self._settle(STATUS, span))
        except Refused as refused:
            if refused.code != "forbidden":
                raise
            told = json_object(await self._settle(MEMBERS, span))  # anybody known may see them
            return list(told.get("members", ()))
        if why := status.get("wrong_cluster"):
            raise Refused("wrong_cluster", str(why), 503)
        leader = status.get("leader_id")
        if leader and leader != status.get("node_id"):
            status = await self._status_of_leader(leader, status, span) or status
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
        """Make the node at an address a member; safe to repeat."""
        body = {"id": member_id, "addr": address, "voter": voter}
        if http_address:
            body["http_addr"] = http_address
        await self._post("/join", body, timeout)

    async def remove(self, member_id: str, *, timeout: float | None = None) -> None:
        """Let a member go; one that is out already is fine."""
        await self._post("/remove", {"id": member_id}, timeout)

    async def promote(self, member_id: str, *, timeout: float | None = None) -> None:
        """Give a member without a vote one; safe to repeat."""
        await self._post(
            f"/members/{quote_from_bytes(member_id.encode(), safe='')}/promote", {}, timeout
        )

    async def replace_members(
        self,
        members: Iterable[Mapping[str, Any]],
        *,
        force: bool = False,
        timeout: float | None = None,
    ) -> None:
        """Make these the members, each with ``id``, ``addr`` and perhaps ``voter``; atomic."""
        await self._post("/members", {"members": list(members), "force": force}, timeout)

    async def leader(self, *, timeout: float | None = None) -> dict[str, Any]:
        """Ask who leads: ``leader_id``, ``http_address``, ``term``; raises NoLeader."""
        return json_object(await self._call(Request("GET", "/leader"), timeout))

    async def transfer_leadership(
        self, member_id: str = "", *, timeout: float | None = None
    ) -> dict[str, Any]:
        """Let this voter lead, or any other; returns who leads then, like ``leader``."""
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
        """Ask one of the routes about users and tokens; see the manual's page on security."""
        body = None if content is None else json.dumps(content).encode()
        answer = await self._call(Request(method, path, body), timeout)
        if answer.status == 404:
            raise Refused("not_found", f"there is no {path}", 404)
        return {} if answer.body == b"OK" else json_object(answer)

    async def _call(self, request: Request, timeout: float | None) -> Answer:
        return await self._settle(request, Span.of(self._seconds(timeout), self.patience))

    async def _ask(self, endpoint: str, request: Request, seconds: float) -> dict[str, Any]:
        """Ask one endpoint, once."""
        try:
            endpoint = self._endpoints.name(endpoint)
            return json_object(await self._calls.ask(endpoint, request, seconds))
        except (NotSent, Broken) as error:
            raise Unreachable(str(error)) from None
        except TryAgain as again:
            raise again.error from None

    async def _post(self, path: str, body: Mapping[str, Any], timeout: float | None) -> Answer:
        return await self._call(Request("POST", path, json.dumps(body).encode()), timeout)

    async def _write(self, request: Request, timeout: float | None) -> Answer:
        answer = await self._settle_write(request, Span.of(self._seconds(timeout), self.patience))
        if answer.status == 412:
            raise PreconditionFailed(mod_index_of(answer))
        return answer

    async def _transact(self, transaction: bytes, timeout: float | None) -> Answer:
        headers = {"Content-Type": "application/json"}
        return await self._write(Request("POST", "/txn", transaction, headers), timeout)

    async def _put(self, request: Request, timeout: float | None) -> int:
        answer = await self._write(request, timeout)
        mod_index = mod_index_of(answer)
        if mod_index is None:
            raise CommitUnknown("the answer has no ETag, as if it were not anchor's")
        return mod_index

    async def _read(
        self,
        key: str | bytes,
        consistency: str | None,
        revision: int | None,
        timeout: float | None,
        **headers: str,
    ) -> Answer | None:
        if consistency is not None:
            headers["X_Consistency"] = consistency
        path = _path(key) if revision is None else f"{_path(key)}?revision={revision}"
        answer = await self._call(Request("GET", path).having(**headers), timeout)
        return None if answer.status == 404 else answer

    def _seconds(self, timeout: float | None) -> float:
        return self.timeout if timeout is None else timeout

    async def _status_of_leader(
        self, leader: str, seen: dict[str, Any], span: Span
    ) -> dict[str, Any] | None:
        """Ask the leader itself, by its advertised address or among the endpoints."""
        told = [
            str(peer["http_address"])
            for peer in peers_in(seen)
            if peer.get("id") == leader and peer.get("http_address")
        ]
        for endpoint in dict.fromkeys((*told, *self.endpoints)):
            if clock() >= span.deadline:
                break
            try:
                status = await self.status(endpoint, timeout=min(span.left, ASK_LEADER_SECONDS))
            except (ClientError, ValueError):
                continue
            # Another cluster may have a member of that name.
            if (status.get("node_id"), status.get("cluster_id")) == (
                leader,
                seen.get("cluster_id"),
            ):
                return status
        return None


def _path(key: str | bytes, ttl_seconds: float | None = None) -> str:
    path = path_of(key)
    return path if ttl_seconds is None else f"{path}?ttl={ttl_seconds:.3f}s"


def _body(value: str | bytes) -> bytes:
    return value.encode() if isinstance(value, str) else value


def _etag(mod_index: int) -> str:
    if mod_index < 1:
        raise ValueError("a mod_index is 1 or more")
    return f'"{mod_index}"'
