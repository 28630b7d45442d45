"""A client that leaks, and the healthy clients that arrive while it holds a limit."""

from __future__ import annotations

import http.client
import json
import re
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from typing import Any

from anchor.client import Client, ClientError
from tests.soak.heavy.bystanders import LEASE_TTL_SECONDS, Lease
from tests.soak.heavy.client import APIS
from tests.soak.heavy.context import StepContext
from tests.soak.heavy.watchers import Watchers
from tests.soak.hosts import Host
from tests.support.cluster.processes import RESPONSE_SECONDS
from tests.support.cluster.secure import new_token
from tests.support.waiting import eventually

PREFIX = "leak/"
USER = "leaker"
ADDRESS_NUMBER = 201  # beyond those of the nodes and the lock holders
HOLD_SECONDS = LEASE_TTL_SECONDS + 2  # a lease that cannot be renewed expires meanwhile
PROBE_SECONDS = 0.5


class Leaker:
    """A client with an address of its own, and with TLS, a user. ``name`` is what nodes call it."""

    def __init__(self, context: StepContext) -> None:
        self.address = context.hosts.network.address(ADDRESS_NUMBER)
        self.name, self.token, self.headers = self.address, "", {}
        if context.hosts.variant.tls:
            self.name, self.token = f"user {USER}", new_token(context.leader, USER, PREFIX)["token"]
            self.headers = {"Authorization": f"Bearer {self.token}"}

    def connect(self, node: Host) -> http.client.HTTPConnection:
        connection = node.connection(RESPONSE_SECONDS)
        connection.source_address = self.address, 0  # type: ignore[attr-defined]
        return connection

    def send(
        self, connection: http.client.HTTPConnection, method: str, path: str, body: object = None
    ) -> tuple[int, bytes]:
        """Return the status and the body of the response. A dictionary is sent as JSON."""
        content: Any = json.dumps(body).encode() if isinstance(body, dict) else body
        connection.request(method, path, content, self.headers)
        response = connection.getresponse()
        return response.status, response.read()

    def in_parallel(
        self, nodes: list[Host], work: Callable[[http.client.HTTPConnection], None]
    ) -> None:
        """Run ``work`` at once on a connection to each of the nodes, which may repeat."""

        def run(node: Host) -> None:
            with closing(self.connect(node)) as connection:
                work(connection)

        with ThreadPoolExecutor(len(nodes)) as pool:
            list(pool.map(run, nodes))

    def assert_holds(self, node: Host, limit: str) -> None:
        """The node reports that the limit is reached, and that this client holds most of it."""
        size, used, holder = limit_use(node, limit)
        found = f"{used} of {size} {limit} are in use on {node.node_id}, most by {holder!r}"
        assert used >= size, f"the leak missed its limit: {found}"
        assert holder == self.name, f"the leak is not attributed to {self.name}: {found}"


def limit_use(node: Host, limit: str) -> tuple[int, int, str]:
    """Return the size of a limit, its use, and its largest holder from the node's metrics."""
    metrics = node.request("GET", "/metrics")[2].decode()
    pattern = rf'^anchor_limit_(\w+)\{{limit="{limit}"\}} (\S+)'
    values = dict(re.findall(pattern, metrics, re.MULTILINE))
    holder = re.search(rf'_largest_holder\{{client="([^"]*)",limit="{limit}"\}}', metrics)
    return int(float(values["size"])), int(float(values["used"])), holder[1] if holder else ""


def serve_newcomers(
    context: StepContext, leak: Callable[[], object], seconds: float = HOLD_SECONDS
) -> None:
    """Keep leaking, while new clients connect to every node, write, watch and take leases."""
    hosts = context.hosts
    status = eventually("the leader responds", context.leader.status)
    context = replace(context, revision=status["revision"])  # older ones may be compacted
    watchers = Watchers(context, "newcomers/")
    leases = [Lease(context, hosts.starting_at(node), "newcomer") for node in hosts.all]
    for api, node in zip(APIS, hosts.all, strict=True):
        watchers.add(api, node)
    errors: list[str] = []
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        leak()
        for api, node in zip(APIS, hosts.all, strict=True):
            watchers.write(api, node, 1)
            errors += _probe(context, node)
        time.sleep(PROBE_SECONDS)
    context.violations += watchers.check()
    for lease in leases:
        lease.job.result()
        context.violations += lease.check(context.leader)
    if errors:
        context.violations.append(f"errors: {len(errors)} of newcomers, the first on {errors[0]}")


def _probe(context: StepContext, node: Host) -> list[str]:
    """Probe the node and write with the Python client, on new connections; return the errors."""
    credentials: dict[str, Any] = dict(
        zip(("ca", "token_file"), map(str, context.hosts.credentials), strict=False)
    )
    try:
        with closing(node.connection(RESPONSE_SECONDS)) as connection:  # a probe has no token
            connection.request("GET", "/livez")
            if (status := connection.getresponse().status) != 200:
                return [f"{node.node_id}: /livez returned {status}"]
        with Client(node.url, **credentials) as client:
            client.put(f"probes/{node.node_id}", "x")
    except (OSError, http.client.HTTPException, ClientError) as error:
        return [f"{node.node_id}: {error!r}"]
    return []
