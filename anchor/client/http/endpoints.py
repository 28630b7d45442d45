"""Chooses the endpoint for each attempt, and discovers members that were not configured.

Every ``/status`` response reveals the node's identity, the other members' client addresses and the
leader. Responses under ``/kv`` also name the leader. Discovered members are tried last, unless they
are the leader. Until the next success, endpoints that have failed come after those that have failed
less often. A call's first attempt has the most time, and may be the only one that has enough, so
the endpoints take turns at it.

A node without a leader fails other calls, but still serves stale reads. These therefore stay with
the last successful endpoint until it fails one of them. Their successes there do not affect the
order for other calls.

An advertised address may lead elsewhere from the client's machine, such as 127.0.0.1 or a name in
another network. A discovered endpoint is therefore used only after it has identified itself as that
member of that cluster.
"""

from __future__ import annotations

import math
import os
import re
import threading
from collections import Counter
from collections.abc import Iterable
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Any

from anchor.client.clock import clock
from anchor.client.http.arguments import wrong_type
from anchor.client.http.fork_safety import detect_fork, reset_after_fork
from anchor.conventions.addresses import join_address, split_address

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from collections.abc import Set as AbstractSet


FROM_ENVIRONMENT = "$ANCHOR_ENDPOINTS"
"""A client's default. None stays an error, so that a missing setting selects no other cluster."""

protected_variables: set[str] = set()
"""Values of ``ANCHOR_ENDPOINTS``, or "" for none, whose clients must not write.

The pytest plugin puts the shell's value here during a test that uses its fixtures.
"""

_UNVERIFIED_WEIGHT = 3
"""A call starts at an unverified member only once in this many failures of the other endpoints.

Behind a load balancer, no advertised address may be reachable.
"""

_DEFAULT_PORTS = {"http://": 80, "https://": 443}
_SEGMENT = re.compile(r"(?:[A-Za-z0-9._~@:+=-]|%[0-9A-Fa-f]{2})+")


class _Failures:
    """The failed attempts of each endpoint. Concurrent attempts count as one."""

    def __init__(self) -> None:
        self.counts: Counter[str] = Counter()  # since the last success of any endpoint
        self._failed_at: dict[str, float] = {}

    def has_any_since(self, endpoint: str, time: float) -> bool:
        return time < self._failed_at.get(endpoint, -math.inf)

    def record(self, endpoint: str, started_at: float) -> None:
        if not self.has_any_since(endpoint, started_at):
            self._failed_at[endpoint] = clock()
            self.counts[endpoint] += 1


class Endpoints:
    """The configured and discovered endpoints, each ``[scheme://]host:port[/path]``; thread-safe.

    ``resolve`` adds the scheme to a discovered address. ``variable`` is from ``variable_of``.
    """

    def __init__(
        self,
        configured: tuple[str, ...],
        resolve: Callable[[str], str] | None = None,
        variable: str | None = None,
    ) -> None:
        self.configured = configured
        self.variable = variable
        self._resolve = resolve
        self.discovered_at = -math.inf  # when members were last discovered
        self.forked()
        reset_after_fork(self)
        self._last_successful = configured[0]
        self._serves_stale_reads = True  # The last successful endpoint has failed none since.
        self._failures = _Failures()
        self._failed_starts = _Failures()  # only the first attempt of each call
        self._cluster_id: str | None = None
        self._leader_id: str | None = None
        self._ids: dict[str, str] = {}  # endpoint to member ID, as reported by that member
        self._advertised: dict[str, str] = {}  # member ID to endpoint, as reported by others

    def forked(self) -> None:
        """Replace the lock; the known endpoints remain valid in a forked child."""
        self._lock = threading.Lock()

    def endpoint_for(self, address: str) -> str:
        """Return the endpoint for an address, with the scheme of the configured endpoints."""
        if "://" in address or address in self.configured:
            return address
        scheme, separator, _ = self.configured[0].partition("://")
        if separator:
            return f"{scheme}://{address}"
        return address if self._resolve is None else self._resolve(address)

    def next(
        self,
        tried: AbstractSet[str],
        last: Sequence[str] = (),
        *,
        starts_call: bool = False,
        is_stale_read: bool = False,
    ) -> str | None:
        """Return the next untried endpoint: the last successful one, the leader, then the rest.

        The endpoints in ``last`` come after all others, in that order. ``starts_call`` is true for
        the first attempt of a call.
        """
        detect_fork()
        with self._lock:
            order = self._in_order()
            if self._failures.counts:
                rank = partial(self._rank, starts_round=not tried, starts_call=starts_call)
                order = sorted(order, key=rank)
            if is_stale_read and self._serves_stale_reads:
                order = [self._last_successful, *order]
            if last:
                order = sorted(order, key=lambda each: last.index(each) if each in last else -1)
            return next((each for each in order if each not in tried), None)

    def all(self) -> list[str]:
        """Return all endpoints, the configured ones first."""
        detect_fork()
        with self._lock:
            return [*self.configured, *self._discovered()]

    def record_success(
        self, endpoint: str, started_at: float = math.inf, *, is_stale_read: bool = False
    ) -> None:
        """Make the next request try this endpoint first, unless it has failed in the meantime."""
        with self._lock:
            if is_stale_read and self._serves_stale_reads:
                return
            if not self._failures.has_any_since(endpoint, started_at):
                self._last_successful, self._serves_stale_reads = endpoint, True
                self._failures.counts.clear()
                self._failed_starts.counts.clear()

    def record_failure(
        self, endpoint: str, started_at: float, *, starts_call: bool = False
    ) -> None:
        """Record a failed attempt, and whether it was the first of its call."""
        with self._lock:
            self._failures.record(endpoint, started_at)
            if starts_call:
                self._failed_starts.record(endpoint, started_at)

    def record_stale_read_failure(self, endpoint: str) -> None:
        """Let stale reads use the order of other calls, if they have preferred this endpoint."""
        with self._lock:
            if endpoint == self._last_successful:
                self._serves_stale_reads = False

    def record_leader(self, leader_id: str | None) -> None:
        """Record the leader named in a response under ``/kv``."""
        if leader_id:
            self._leader_id = leader_id

    def is_leader(self, endpoint: str) -> bool:
        """Return whether this is the member that was last reported to be the leader."""
        return self._leader_id is not None and self._ids.get(endpoint) == self._leader_id

    def is_unverified(self, endpoint: str) -> bool:
        """Return whether a discovered endpoint has not yet identified itself."""
        with self._lock:
            return endpoint not in self.configured and endpoint not in self._ids

    def record_status(self, endpoint: str, status: dict[str, Any]) -> bool:
        """Record an endpoint's identity and members; return whether the endpoint is usable."""
        node_id, cluster_id = status.get("node_id"), status.get("cluster_id")
        if not isinstance(node_id, str) or not isinstance(cluster_id, str):
            return endpoint in self.configured
        if status.get("wrong_cluster"):  # its member list is not that of our cluster
            return endpoint in self.configured
        peers = status.get("peers", status.get("members"))
        records = [status, *(peers if isinstance(peers, list) else [])]
        with self._lock:
            if endpoint not in self.configured:
                if cluster_id != self._cluster_id or self._advertised.get(node_id) != endpoint:
                    self._advertised = {
                        each: address
                        for each, address in self._advertised.items()
                        if address != endpoint
                    }
                    self._ids.pop(endpoint, None)
                    return False
            elif cluster_id != self._cluster_id:
                self._cluster_id = cluster_id
                self._ids.clear()
            self._ids[endpoint] = node_id
            self._advertised = {
                each: self.endpoint_for(address) for each, address in _advertised(records)
            }
            leader_id = status.get("leader_id")
            if isinstance(leader_id, str):
                self._leader_id = leader_id
        return True

    def _rank(self, endpoint: str, *, starts_round: bool, starts_call: bool) -> tuple[int, int]:
        failures = self._failures.counts[endpoint]
        turns = self._failed_starts.counts[endpoint] if starts_call else failures
        if starts_round and endpoint not in self.configured and endpoint not in self._ids:
            turns = _UNVERIFIED_WEIGHT * (turns + 1)
        return turns, failures

    def _in_order(self) -> Iterable[str]:
        yield self._last_successful
        leader = self._leader_id and self._endpoint_of(self._leader_id)
        if leader:
            yield leader
        # Rotate from the last successful endpoint, so that clients fail over to different nodes.
        configured, last = self.configured, self._last_successful
        start = configured.index(last) if last in configured else 0
        yield from configured[start:] + configured[:start]
        yield from self._discovered()

    def _endpoint_of(self, member_id: str) -> str | None:
        for endpoint in self.configured:
            if self._ids.get(endpoint) == member_id:
                return endpoint
        return self._advertised.get(member_id)

    def _discovered(self) -> list[str]:
        reached = {self._ids.get(endpoint) for endpoint in self.configured}
        return [
            endpoint
            for member_id, endpoint in self._advertised.items()
            if member_id not in reached and endpoint not in self.configured
        ]


def variable_of(endpoints: object) -> str | None:
    """Return the value of ``ANCHOR_ENDPOINTS`` if a client's argument is that, or the default."""
    value = os.environ.get("ANCHOR_ENDPOINTS", "")
    forms = (FROM_ENVIRONMENT, value, value.split(","), tuple(value.split(",")))
    return value if endpoints in forms else None


def parse_endpoints(endpoints: object) -> tuple[str, ...]:
    """Parse ``"host1:8001,https://host2:8001"`` or an iterable. Raises TypeError or ValueError."""
    if endpoints is FROM_ENVIRONMENT:
        try:
            return parse_endpoints([os.environ.get("ANCHOR_ENDPOINTS") or "localhost:8001"])
        except ValueError as error:
            raise ValueError(f"ANCHOR_ENDPOINTS: {error}") from None
    if isinstance(endpoints, str | bytes) or not isinstance(endpoints, Iterable):
        endpoints = [endpoints]
    parts = []
    for each in endpoints:
        if not isinstance(each, str):
            raise wrong_type(each, "an endpoint", 'a str such as "localhost:8001"')
        parts += each.split(",")
    parsed = tuple(dict.fromkeys(parse_endpoint(part.strip()) for part in parts if part.strip()))
    if not parsed:
        raise ValueError("a client needs at least one endpoint, such as localhost:8001")
    return parsed


def parse_endpoint(text: str) -> str:
    """Normalize ``host:port``, or a URL at which a proxy serves the API. Raises ValueError."""
    scheme = next((each for each in _DEFAULT_PORTS if text.startswith(each)), "")
    address, _, path = text.removeprefix(scheme).partition("/")
    if "://" in text.removeprefix(scheme):
        raise ValueError("only http and https are supported; use HOST:PORT")
    if scheme and (":" not in address or address.endswith("]")):
        address += f":{_DEFAULT_PORTS[scheme]}"
    path = path.removesuffix("/")
    segments = path.split("/")
    if path and not all(_SEGMENT.fullmatch(each) and each.strip(".") for each in segments):
        raise ValueError(f"/{path} is not a plain path, as in https://host/anchor")
    if segments[0] == "kv" or segments[-1] == "ui":
        raise ValueError(f"remove /{path}, which is a route of the node")
    return scheme + join_address(*split_address(address)) + (path and f"/{path}")


def host_and_port(endpoint: str) -> tuple[str, int]:
    """Return an endpoint's host and port, without the scheme and the path."""
    return split_address(endpoint.rpartition("://")[2].partition("/")[0])


@lru_cache(maxsize=256)
def host_and_path(endpoint: str) -> tuple[str, str]:
    """Return an endpoint's Host header, and the path that precedes every route."""
    host, port = host_and_port(endpoint)
    address = join_address(host if host.isascii() else host.encode("idna").decode(), port)
    default_port = 443 if endpoint.startswith("https://") else 80
    _, slash, path = endpoint.rpartition("://")[2].partition("/")
    return address.removesuffix(f":{default_port}"), slash + path


def _advertised(records: list[Any]) -> Iterable[tuple[str, str]]:
    """Yield the ID and client address of each valid member record."""
    for each in records:
        if not isinstance(each, dict):
            continue
        member_id = each.get("id") or each.get("node_id")
        address = each.get("http_address")
        if not isinstance(member_id, str) or not isinstance(address, str):
            continue
        try:
            yield member_id, join_address(*split_address(address))
        except ValueError:
            continue
