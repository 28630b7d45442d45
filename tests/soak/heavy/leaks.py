"""Workloads in which one client leaks. Each asserts that the leak has reached its limit."""

from __future__ import annotations

import base64
import http.client
import json
import resource
import select
import socket
from collections.abc import Iterator
from contextlib import ExitStack, closing, suppress

from anchor.etcd.services.watch import MAX_STREAM_WATCHES
from tests.soak.heavy.client import HeavyClient
from tests.soak.heavy.cluster import HISTORY_BYTES
from tests.soak.heavy.context import StepContext
from tests.soak.heavy.leaker import HOLD_SECONDS, PREFIX, Leaker, limit_use, serve_newcomers
from tests.soak.hosts import HANG_TIMEOUT_SECONDS, Host
from tests.support.waiting import eventually

MIB = 1 << 20
OPEN_FILES = 1024  # of each node, while connections leak
LEAKED_STREAMS = 340  # of its 512 connections; idle ones alone may be closed as fast as they open
OVERSIZED_MIB = 9
OVERSIZED_REPEATS = 40  # for each route
MAX_GROWTH_BYTES = 64 * MIB  # the refused bodies together are over ten times as large
LEASE = {"TTL": 600}
IDLE_SECONDS = 35.0  # for which a healthy client does not use its lease
CONNECTIONS_PER_NODE = 8  # on which leases leak


def oversized_bodies(context: StepContext) -> None:
    """Send chunked bodies that are too large; the node refuses them and keeps nothing."""
    leaker, node = Leaker(context), context.any_node()
    routes = ("POST", "/txn"), ("POST", "/v3/kv/put"), ("PUT", f"/kv/{PREFIX}large")

    def chunks(connection: http.client.HTTPConnection) -> Iterator[bytes]:
        for _ in range(4 * OVERSIZED_MIB):
            if not node.tls_context and select.select([connection.sock], [], [], 0)[0]:
                return  # the response is there; with TLS, this may be a session ticket
            yield b" " * (MIB // 4)

    def leak() -> None:
        for method, path in routes:
            with closing(leaker.connect(node)) as connection:
                with suppress(OSError):  # the node may respond before the body ends
                    connection.request(method, path, chunks(connection), leaker.headers)
                response = connection.getresponse()
                refusal = f"{path}: {response.status} {response.read()!r}"
            assert response.status == 413 or "large" in refusal.partition(":")[2], refusal

    leak()  # fills the allocator's pools
    before = node.memory_bytes()
    for _ in range(OVERSIZED_REPEATS):
        leak()
    if (growth := node.memory_bytes() - before) > MAX_GROWTH_BYTES:
        context.violations.append(f"memory: {node.node_id} kept {growth >> 20} MiB of refusals")
    serve_newcomers(context, leak)


def forgotten_leases(context: StepContext) -> None:
    """Grant leases up to the limit, while another client's lease without keys is idle."""
    _leak_leases(context, IDLE_SECONDS, has_keys=False)


def leases_with_keys(context: StepContext) -> None:
    """Grant leases up to the limit, and attach a key to each."""
    _leak_leases(context, HOLD_SECONDS, has_keys=True)


def _leak_leases(context: StepContext, seconds: float, *, has_keys: bool) -> None:
    leaker, leader, nodes = Leaker(context), context.leader, context.hosts.all
    size = limit_use(leader, "sessions")[0]
    status, _, idle = leader.request("POST", "/v3/lease/grant", json.dumps(LEASE).encode())
    assert status == 200, idle
    idle = json.dumps({"ID": json.loads(idle)["ID"]}).encode()
    leaked: list[str] = []

    def grant_until_refused(connection: http.client.HTTPConnection) -> None:
        while (response := leaker.send(connection, "POST", "/v3/lease/grant", LEASE))[0] == 200:
            leaked.append(lease := json.loads(response[1])["ID"])
            assert len(leaked) <= size, f"one client got more than {size} leases"
            if has_keys:
                put = {"key": base64.b64encode(f"{PREFIX}{lease}".encode()).decode()}
                response = leaker.send(connection, "POST", "/v3/kv/put", put | {"lease": lease})
                assert response[0] == 200, response
        assert response[0] == 429, response

    leaker.in_parallel(nodes * CONNECTIONS_PER_NODE, grant_until_refused)

    def is_full() -> bool:  # leases of earlier steps may expire meanwhile
        leaker.in_parallel(nodes, grant_until_refused)
        return limit_use(leader, "sessions")[1] >= size

    eventually("the leases have reached the limit", is_full)
    leaker.assert_holds(leader, "sessions")
    serve_newcomers(context, lambda: leaker.in_parallel(nodes, grant_until_refused), seconds)
    if leader.request("POST", "/v3/lease/revoke", idle)[0] != 200:
        context.violations.append("lease: an idle lease without keys was lost")
    remaining = iter(leaked)

    def revoke(connection: http.client.HTTPConnection) -> None:
        for lease in remaining:
            response = leaker.send(connection, "POST", "/v3/lease/revoke", {"ID": lease})
            assert response[0] == 200, f"a lease of the leaking client was lost: {response}"

    leaker.in_parallel(nodes * CONNECTIONS_PER_NODE, revoke)


def leaked_connections(context: StepContext) -> None:
    """Open more connections to every node than it has files, and close none of them."""
    leaker = Leaker(context)
    resource.setrlimit(resource.RLIMIT_NOFILE, resource.getrlimit(resource.RLIMIT_NOFILE)[1:] * 2)
    with ExitStack() as leaked:

        def use_until_refused(node: Host, count: int) -> bool:
            for _ in range(count):
                connection = leaked.enter_context(closing(leaker.connect(node)))
                if _is_refused(leaker, connection):
                    return True
            return False

        def open_silently(node: Host, count: int) -> None:
            for _ in range(count):
                address, source = (node.host, node.http_port), (leaker.address, 0)
                leaked.enter_context(socket.create_connection(address, source_address=source))

        def leak() -> None:
            for node in context.hosts.all:
                use_until_refused(node, OPEN_FILES // 32)  # the node closes idle ones
                open_silently(node, OPEN_FILES // 16)

        for node in context.hosts.all:
            for _ in range(LEAKED_STREAMS):
                connection = leaked.enter_context(closing(leaker.connect(node)))
                connection.request("GET", f"/watch?key={PREFIX}idle", headers=leaker.headers)
                assert leaked.enter_context(connection.getresponse()).status == 200
            assert use_until_refused(node, OPEN_FILES), f"{node.node_id} refused no connection"
            leaker.assert_holds(node, "connections")
            open_silently(node, OPEN_FILES // 2)
        serve_newcomers(context, leak)


def _is_refused(leaker: Leaker, connection: http.client.HTTPConnection) -> bool:
    try:
        status, body = leaker.send(connection, "GET", f"/kv/{PREFIX}missing")
    except ConnectionError:  # a newcomer may displace it before its first request
        return True
    assert status in {404, 503}, (status, body)
    return status == 503


def abandoned_watches(context: StepContext) -> None:
    """Fill one stream with watches until the leader refuses one, and exit."""
    leaker, node = Leaker(context), context.leader
    credentials = context.hosts.credentials[:1]
    if credentials:
        credentials.append(context.hosts.directory / "leaker.token")
        credentials[1].write_text(leaker.token)
    with HeavyClient(context.hosts, credentials) as client:
        count = MAX_STREAM_WATCHES + 1
        job = client.start(
            "leak-watches",
            "grpc",
            [node],
            key=PREFIX,
            count=count,
            since=context.revision,
            source=leaker.address,
        )
        assert "too many watches" in job.result().error, job.result()
        leaker.assert_holds(node, "watches_per_stream")
        serve_newcomers(context, lambda: None, HOLD_SECONDS / 4)
    serve_newcomers(context, lambda: None)
    eventually(
        "the node has released the watches",
        lambda: limit_use(node, "watches")[2] != leaker.name,
        HANG_TIMEOUT_SECONDS,
    )


def overwritten_key(context: StepContext) -> None:
    """Overwrite one key until it has pushed out the whole history; ``doctor`` names it."""
    leaker, node, key = Leaker(context), context.any_node(), f"{PREFIX}hot"

    def leak(count: int = 4) -> None:
        with closing(leaker.connect(node)) as connection:
            for _ in range(count):
                response = leaker.send(connection, "PUT", f"/kv/{key}", context.rng.randbytes(MIB))
                assert response[0] == 200, response

    leak(HISTORY_BYTES // MIB + 8)
    serve_newcomers(context, leak)
    eventually(
        "doctor names the key that has filled the history",
        lambda: f"the key '{key}'" in node.request("GET", "/doctor")[2].decode(),
    )
