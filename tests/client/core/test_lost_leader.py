"""The real caller and connection pool while the leader is lost or slow, in virtual time."""

import json
import math
import random
import time

import pytest

from anchor.client.core.lock_protocol import RELEASE_SECONDS
from anchor.client.core.retry import STATUS, RetryingCaller, TimeBudget
from anchor.client.errors import ClientError
from anchor.client.http.connections import NotSent, Request, Response
from anchor.client.http.endpoints import Endpoints
from anchor.client.http.pool import ConnectionPool
from anchor.client.sync_io import run_sync

A, B, C = MEMBERS = "a:1", "b:1", "c:1"
PUT = Request("PUT", "/kv/key", b"", {"Idempotency-Key": "1"})


class Cluster:
    """Three members, of which A leads at first. The others hold writes until B is elected."""

    def __init__(self):
        self.now = self.leader_latency = 0.0
        self.elected_at = math.inf
        self.reported_leader = A  # until the election
        self.killed = ()
        self.requests = []
        parts = Endpoints(MEMBERS), ConnectionPool(self.connect), random.Random(0), self.sleep
        self.caller = RetryingCaller(*parts, discovers_members=False)

    def call(self, request, seconds=10):
        """Return the member that responded."""
        response = run_sync(self.caller.call(request, TimeBudget.start(seconds)))
        return json.loads(response.body)["node_id"]

    async def sleep(self, seconds):
        self.now += seconds

    async def connect(self, endpoint, _seconds):
        if endpoint in self.killed:
            raise NotSent("connection refused")
        return Connection(self, endpoint)


class Connection:
    """Carries one request, and advances the clock while the client waits."""

    def __init__(self, cluster, endpoint):
        self.cluster, self.endpoint = cluster, endpoint
        self.close = self.limit_stalls = lambda *_: None

    async def write_request(self, request, deadline):
        self.cluster.requests.append((self.endpoint, request))
        self.deadline = deadline
        if self.endpoint == A:
            self.ready_at = self.cluster.now + self.cluster.leader_latency
        else:
            self.ready_at = 0 if request.path == STATUS.path else self.cluster.elected_at

    async def wait_readable(self, seconds):
        now = self.cluster.now
        self.cluster.now = max(now, min(now + seconds, self.ready_at, self.deadline))
        return self.cluster.now >= self.ready_at

    async def read_response(self, _request):
        if not await self.wait_readable(math.inf):
            raise TimeoutError
        cluster = self.cluster
        leader = B if cluster.now >= cluster.elected_at else cluster.reported_leader
        status = {"node_id": self.endpoint, "cluster_id": "1", "leader_id": leader}
        return Response(200, {}, json.dumps(status).encode()), False


@pytest.fixture
def cluster(monkeypatch):
    cluster = Cluster()
    monkeypatch.setattr(time, "clock_gettime", lambda _: cluster.now)
    cluster.call(STATUS)
    cluster.requests.clear()
    return cluster


def test_a_write_completes_as_soon_as_a_killed_leader_is_replaced(cluster):
    cluster.killed, cluster.elected_at = [A], 0.05
    assert (cluster.call(PUT), cluster.now) == (B, 0.05)


@pytest.mark.parametrize(("elected_at", "done_at"), [(0.4, 0.5), (0.6, 0.75), (1.1, 1.5)])
def test_a_silent_leader_is_abandoned_once_it_is_replaced(cluster, elected_at, done_at):
    cluster.leader_latency, cluster.elected_at = math.inf, elected_at
    assert (cluster.call(PUT), cluster.now) == (B, done_at)
    assert (cluster.call(PUT), cluster.now) == (B, done_at)


def test_the_release_of_a_lock_leaves_a_replaced_leader_despite_its_short_timeout(cluster):
    cluster.leader_latency, cluster.elected_at = math.inf, 0.4
    release = Request("DELETE", "/sessions/1")
    assert (cluster.call(release, RELEASE_SECONDS), cluster.now) == (B, 0.5)


@pytest.mark.parametrize(("reported", "killed"), [(A, []), (None, []), (A, [B])])
def test_a_slow_leader_keeps_its_requests_and_causes_few_queries(cluster, reported, killed):
    cluster.leader_latency, cluster.reported_leader, cluster.killed = 0.9, reported, killed
    assert {cluster.call(PUT) for _ in range(10)} == {A}
    assert cluster.now == pytest.approx(9)
    assert cluster.requests.count((A, PUT)) == 10
    assert len(cluster.requests) <= 14


@pytest.mark.parametrize(
    ("method", "path"),
    [("POST", "/sessions/1/keepalive"), ("GET", "/kv/key?wait=5"), ("PUT", "/kv/unrepeatable")],
)
def test_renewals_long_polls_and_unrepeatable_writes_stay_with_their_node(cluster, method, path):
    cluster.leader_latency, cluster.elected_at = 0.9, 0
    assert cluster.call(Request(method, path)) == A
    assert len(cluster.requests) == 1


def test_a_long_outage_causes_few_requests(cluster):
    cluster.leader_latency, cluster.reported_leader = math.inf, None
    for _ in range(6):
        with pytest.raises(ClientError):
            cluster.call(PUT)
    checks = sum(request.path.startswith("/readyz") for _, request in cluster.requests)
    assert checks < cluster.now
    assert len(cluster.requests) - checks < 2 * cluster.now
