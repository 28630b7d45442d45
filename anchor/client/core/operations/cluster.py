"""The API calls for the status, the members and the users of a cluster."""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Literal
from urllib.parse import quote

from anchor.client.clock import clock
from anchor.client.core.operations.base import BaseOperations
from anchor.client.core.retry import MEMBERS, STATUS, WHOAMI, TimeBudget
from anchor.client.errors import ClientError, Refused
from anchor.client.http.arguments import to_revision, to_wait, wrong_type
from anchor.client.http.connections import ConnectionBroken, NotSent, Request
from anchor.client.http.log_index import LogIndex
from anchor.client.http.responses import TryAgain, json_document, json_object, read_grants_in

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from anchor.client.http.connections import Response
    from anchor.documents.members import Leader, ListedMember, Members
    from anchor.documents.status import Peer, Status

LEADER_STATUS_SECONDS = 1.0

_MAX_EVENT_WAIT_SECONDS = 60.0  # a node's limit
_READY = Request("GET", "/readyz")


class ClusterOperations(BaseOperations):
    """A part of ``Operations``."""

    _has_credentials: bool

    async def status(self, endpoint: str | None = None, *, timeout: float | None = None) -> Status:
        """Return the status of the node at ``endpoint``, or of any node."""
        if endpoint is None:
            response = await self._call(STATUS, timeout)
        else:
            response = await self._send_once(endpoint, STATUS, self._seconds(timeout))
        status: Status = json_document(response)
        return status

    async def ping(self, endpoint: str) -> Literal[True]:
        """Return True if the endpoint responds promptly, or raise ConnectionBroken."""
        await self._caller.check_alive(self._endpoints.endpoint_for(endpoint))
        return True

    async def why_not_ready(self, endpoint: str, *, timeout: float | None = None) -> str | None:
        """Return why a node is not ready to serve, or None if it is ready."""
        try:
            endpoint = self._endpoints.endpoint_for(endpoint)
            await self._caller.call_once(endpoint, _READY, self._seconds(timeout))
        except (NotSent, ConnectionBroken) as error:
            raise error.to_unreachable() from None
        except TryAgain as retry:
            return str(retry.error)
        except Refused as rejection:
            return str(rejection)
        return None

    async def events(self, endpoint: str, since: int = 0, *, wait: float = 0.0) -> dict[str, Any]:
        """Return a node's events after number ``since``. Pass the result's ``next`` to continue.

        With ``wait``, this long-polls for up to that many seconds until there is an event. True
        means the limit of 60 s.
        """
        wait = min(to_wait(wait), _MAX_EVENT_WAIT_SECONDS)
        request = Request("GET", f"/events?since={since}&wait={round(wait, 3):g}")
        return json_object(await self._send_once(endpoint, request, wait + self._seconds(None)))

    async def members(self, *, timeout: float | None = None) -> list[ListedMember]:
        """List the members, as seen by the leader if it is reachable.

        Each has at least ``id``, ``role`` and ``connected``. Only the leader reports
        ``match_index`` and ``lag`` (in entries). Raises Refused (``wrong_cluster``) if every
        responding node appears to be in the wrong cluster.
        """
        budget = self._budget(timeout)
        status = await self._caller.status_if_allowed(lambda request: self._send(request, budget))
        if status is None:
            result: Members = json_document(
                await self._send(MEMBERS, budget)
            )  # allowed for any user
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
        if isinstance(members, str | bytes | Mapping):
            raise wrong_type(members, "members", "a list of dicts")
        await self._post("/members", {"members": list(members), "force": force}, timeout)

    async def leader(self, *, timeout: float | None = None) -> Leader:
        """Return the leader's ``leader_id``, ``http_address`` and ``term``. Raises NoLeader."""
        leader: Leader = json_document(await self._call(Request("GET", "/leader"), timeout))
        return leader

    async def transfer_leadership(
        self, member_id: str = "", *, timeout: float | None = None
    ) -> Leader:
        """Transfer leadership to this voter, or to any other; return the new ``leader()``."""
        body = {"id": member_id} if member_id else {}
        leader: Leader = json_document(await self._post("/leader", body, timeout))
        return leader

    async def administer(
        self,
        method: str,
        path: str,
        content: Mapping[str, Any] | None = None,
        *,
        timeout: float | None = None,
    ) -> Any:  # noqa: ANN401 - it depends on the route
        """Send a request to a route that has no method, such as one for users; return its JSON."""
        if content is not None and isinstance(content.get("revision"), LogIndex):
            content = {**content, "revision": to_revision(content["revision"], "revision")}
        body = None if content is None else json.dumps(content).encode()
        response = await self._call(Request(method, path, body), timeout)
        if response.status == 404:
            raise Refused("not_found", f"{path} does not exist", 404)
        return {} if response.body == b"OK" else json_object(response)

    async def _may_see_state(self, timeout: float | None = None) -> bool:
        """Return False if ``status`` would be denied, without causing that denial."""
        return await self._caller.may_see_state(partial(self._call, timeout=timeout))

    async def _read_permission(self) -> Callable[[bytes], bool]:
        """Return a function that is False for the keys whose reading would be denied.

        A denial would appear in the audit log. It is still possible if the permissions are unknown.
        """
        if self._has_credentials:
            with suppress(Refused):  # A proxy may block the route.
                keys, prefixes = read_grants_in(await self._call(WHOAMI, None))
                return lambda key: key.startswith(prefixes) or key in keys
        return lambda _key: True

    async def _send_once(self, endpoint: str, request: Request, seconds: float) -> Response:
        """Send a request to one endpoint, without retries."""
        try:
            endpoint = self._endpoints.endpoint_for(endpoint)
            return await self._caller.call_once(endpoint, request, seconds)
        except (NotSent, ConnectionBroken) as error:
            raise error.to_unreachable() from None
        except TryAgain as retry:
            raise retry.error from None

    async def _post(self, path: str, body: Mapping[str, Any], timeout: float | None) -> Response:
        return await self._call(Request("POST", path, json.dumps(body).encode()), timeout)

    async def _status_of_leader(
        self, leader: str, known_status: Status, budget: TimeBudget
    ) -> Status | None:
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
            except ClientError, ValueError:
                continue
            # Another cluster may have a member with the same ID.
            is_same_cluster = status.get("cluster_id") == known_status.get("cluster_id")
            if status.get("node_id") == leader and is_same_cluster:
                return status
        return None


def members_in(status: Status) -> list[ListedMember]:
    """Return all members, including the node that reported the status."""
    lag: object = status.get("replication_lag")
    lags = lag if isinstance(lag, dict) else {}
    members: list[Any] = [dict(peer) for peer in peers_in(status)]
    if not any(member.get("id") == status.get("node_id") for member in members):
        members.insert(0, _own_member(status))
    for member in members:
        if member.get("id") in lags:
            member.setdefault("lag", lags[member["id"]])
    return members


def peers_in(status: Status) -> list[Peer]:
    """Return the other members listed in a status. A foreign server's may be anything."""
    peers: object = status.get("peers")
    listed = peers if isinstance(peers, list) else []
    objects: list[Any] = [peer for peer in listed if isinstance(peer, dict)]
    return objects


def _own_member(status: Status) -> ListedMember:
    """Return the member record of the node that reported the status."""
    return {
        "id": status.get("node_id"),
        "role": status.get("role"),
        "connected": True,
        "match_index": status.get("last_log_index"),
        "address": status.get("address"),
        "http_address": status.get("http_address"),
    }
