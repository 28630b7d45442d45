"""The real caller, pool and streams while one node has a lasting fault, in virtual time."""

import contextlib
import json
import math
import time

import pytest

from anchor.client.core.lock_protocol import LockProtocol, LockQueue
from anchor.client.core.retry import STATUS, RetryingCaller, TimeBudget
from anchor.client.core.watch_resume import ResumingWatch
from anchor.client.errors import ClientError, CommitUnknown, NoLeader
from anchor.client.http import pool
from anchor.client.http.base_io import BaseConnection
from anchor.client.http.connections import NotSent, Request
from anchor.client.http.endpoints import Endpoints
from tests.client.core.virtual_time import Scheduler

A, B, C = MEMBERS = "a:1", "b:1", "c:1"
GET = Request("GET", "/kv/key")
STALE_GET = Request("GET", "/kv/stale", None, {"X-Consistency": "stale"})
PUT = Request("PUT", "/kv/key", b"", {"Idempotency-Key": "1"})
SILENT = "unplugged", "frozen"
WITHOUT_QUORUM = "leaderless", "cannot forward"
FAULTS = *SILENT, *WITHOUT_QUORUM, "rejects"
TIMEOUTS = 0.2, 0.3, 0.5, 1, 2, 3, 5, 7, 10, 30
HOLD_SECONDS = 5  # --request-timeout


class Cluster(Scheduler):
    """Three members, of which C leads."""

    def __init__(self):
        super().__init__()
        self.faults = {}
        self.latency = lambda: 0.002
        self.connect_seconds = 0
        self.progress_seconds = 5
        self.requests = []  # the endpoint and path
        self.is_lock_free = False

    def caller(self, endpoints=MEMBERS):
        parts = Endpoints(endpoints), pool.ConnectionPool(self.connect), self.rng, self.sleep
        caller = RetryingCaller(*parts, discovers_members=False)
        self.call(caller, STATUS)
        return caller

    def call(self, caller, request, seconds=10):
        """Return the member that responded, or the error."""
        results = []

        async def call():
            try:
                response = await caller.call(request, TimeBudget.start(seconds))
                results.append(json.loads(response.body)["node_id"])
            except ClientError as error:
                results.append(error)

        self.run(0, call())
        while not results:
            self.run(0.01)
        return results[0]

    def receivers(self, prefix):
        return [endpoint for endpoint, path in self.requests if path.startswith(prefix)]

    async def connect(self, endpoint, seconds):
        if (fault := self.faults.get(endpoint)) in {"unplugged", "rejects"}:
            await self.sleep(seconds if fault == "unplugged" else 0.001)
            raise NotSent(fault)
        await self.sleep(min(seconds, self.connect_seconds))
        if seconds < self.connect_seconds:
            raise NotSent("timed out")
        return Connection(cluster=self, endpoint=endpoint)


class Connection(BaseConnection):
    """A connection that is its own socket, with a model of the node at its other end."""

    def __init__(self, cluster, endpoint):
        super().__init__(endpoint, self, {})
        self.cluster, self.line = cluster, b""
        self.close = self.abort = self.fileno = self.is_bound_to_another_thread = lambda: None

    @property
    def fault(self):
        return self.cluster.faults.get(self.endpoint)

    async def write_request(self, request, deadline):
        self.cluster.requests.append((self.endpoint, request.path))
        self.path, self.deadline = request.path, deadline
        self.ready_at = self.cluster.now + self.cluster.latency()

    async def wait_readable(self, seconds):
        until = min(self.cluster.now + seconds, self.deadline)
        is_local = self.line or self.path.startswith(("/status", "/readyz", STALE_GET.path))
        while True:
            delay = HOLD_SECONDS if self.fault in WITHOUT_QUORUM and not is_local else 0
            ready_at = math.inf if self.fault in SILENT else self.ready_at + delay
            if self.cluster.now >= min(ready_at, until):
                return self.cluster.now >= ready_at
            await self.cluster.sleep(min(0.1, min(ready_at, until) - self.cluster.now))

    async def receive(self):
        if self.fault == "rejects":
            raise ConnectionResetError
        if self.cluster.now >= self.deadline or not await self.wait_readable(math.inf):
            raise TimeoutError
        if self.line:
            self.ready_at = self.cluster.now + self.interval + self.cluster.latency()
            return self.line
        if self.fault and self.path not in {STATUS.path, STALE_GET.path}:
            return response(503, code="no_leader", effect="none")
        if self.path.startswith("/watch"):
            self.line, self.interval = b'{"revision":1}\n', self.cluster.progress_seconds
        elif self.path.startswith("/locks/wait"):
            self.line = b'{"state":"waiting"}\n'
            self.interval = int(self.path.rpartition("=")[2].removesuffix("ms")) / 1000
        return b"HTTP/1.1 200 OK\r\nX-Revision: 1\r\n\r\n" if self.line else self._result()

    def _result(self):
        if self.path.startswith("/sessions"):
            return response(200, session="1" * 32, ttl_seconds=15, mod_revisions=[1])
        if self.path == "/txn":
            return response(200, succeeded=self.cluster.is_lock_free, revision=1, results=[])
        leader = None if self.fault == "leaderless" else C
        peers = [{"id": each, "http_address": each} for each in MEMBERS]
        return response(200, node_id=self.endpoint, cluster_id="1", leader_id=leader, peers=peers)


def response(status, **fields):
    body = json.dumps(fields).encode()
    head = b"HTTP/1.1 %d -\r\nContent-Type: application/problem+json\r\n" % status
    return head + b"Content-Length: %d\r\n\r\n%b" % (len(body), body)


@pytest.fixture
def cluster(monkeypatch):
    with contextlib.closing(Cluster()) as cluster:
        monkeypatch.setattr(time, "clock_gettime", lambda _: cluster.now)
        monkeypatch.setattr(pool, "is_readable", lambda *_: False)
        yield cluster


async def watch(caller):
    changes = ResumingWatch(caller, {}, (10, 10), None, None)
    await changes.start()
    await changes.next()


def lock(caller):
    protocol = LockProtocol(LockQueue(caller, "job", (10, 10)), "", 15)
    protocol.release = lambda: caller._sleep(0)  # A closed coroutine cannot send a request.
    return protocol


STREAMS = {"/watch": watch, "/locks/wait": lambda caller: lock(caller).acquire(None)}


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("endpoints", [MEMBERS, (A,)], ids=["listed", "discovered"])
@pytest.mark.parametrize("request_", [GET, PUT], ids=["get", "put"])
def test_calls_work_again_within_three_seconds_with_any_timeout(
    cluster, fault, endpoints, request_
):
    for timeout in TIMEOUTS:
        cluster.faults = {}
        caller = cluster.caller(endpoints)
        cluster.faults, began, failures = {A: fault}, cluster.now, 0
        while cluster.now < began + 3 and cluster.call(caller, request_, timeout) not in {B, C}:
            failures += 1
        assert cluster.now < began + 3, timeout
        assert timeout < 0.5 or not failures, timeout
        assert cluster.call(caller, request_, 0.01) in {B, C}


def test_stale_reads_do_not_draw_writes_back_to_a_node_without_a_leader(cluster):
    async def read():
        while True:
            await caller.call(STALE_GET, TimeBudget.start(10))

    caller = cluster.caller()
    cluster.faults, cluster.latency = {A: "leaderless"}, lambda: cluster.rng.uniform(0.001, 0.05)
    cluster.run(0.1, *(read() for _ in range(8)))
    for _ in range(5):
        assert cluster.call(caller, PUT) == C
    assert cluster.receivers(PUT.path).count(A) == 1


@pytest.mark.parametrize("fault", SILENT)
@pytest.mark.parametrize("survivor", MEMBERS)
@pytest.mark.parametrize("other", [GET, PUT, Request("GET", "/watch", is_streaming=True)])
def test_stale_reads_stay_with_the_survivor_while_other_calls_fail(cluster, fault, survivor, other):
    async def fail():
        while True:
            with contextlib.suppress(ClientError):
                await caller.call(other, TimeBudget.start(10))

    caller = cluster.caller()
    cluster.faults = {**dict.fromkeys(MEMBERS, fault), survivor: "leaderless"}
    cluster.run(0, fail())
    assert cluster.call(caller, STALE_GET) == survivor
    for _ in range(60):
        cluster.run(1)
        began = cluster.now
        assert cluster.call(caller, STALE_GET) == survivor
        assert cluster.now < began + 0.1


@pytest.mark.parametrize("fault", [*SILENT, "rejects"])
def test_stale_reads_leave_a_node_that_fails_them(cluster, fault):
    caller = cluster.caller()
    cluster.faults = {A: fault}
    assert [cluster.call(caller, STALE_GET, 0.2) for _ in range(3)][1:] == [C, C]
    assert cluster.call(caller, PUT, 0.01) == C


def test_stale_reads_follow_other_calls_away_from_a_node_without_a_leader(cluster):
    caller = cluster.caller()
    cluster.faults = {A: "leaderless"}
    assert [cluster.call(caller, each) for each in (STALE_GET, PUT, STALE_GET)] == [A, C, C]


def test_a_write_that_cannot_be_deduplicated_is_sent_once_and_the_next_goes_elsewhere(cluster):
    caller, write = cluster.caller(), Request("PUT", "/kv/key")
    cluster.faults = {A: "frozen"}
    assert isinstance(cluster.call(caller, write), CommitUnknown)
    assert cluster.call(caller, write) == C
    assert cluster.receivers("/kv") == [A, C]


def test_a_client_does_not_return_to_a_flapping_node(cluster):
    caller = cluster.caller()
    for faults in [{A: "leaderless"}, {}] * 5:
        cluster.faults = faults
        assert cluster.call(caller, PUT) == C
    assert cluster.now < 1.5


@pytest.mark.parametrize("fault", FAULTS)
def test_a_holder_keeps_its_lock(cluster, fault):
    cluster.is_lock_free, holder = True, lock(cluster.caller())
    cluster.run(0.1, holder.acquire(None))
    cluster.faults = {A: fault}
    cluster.run(5, holder.keep_alive(cluster.sleep))
    assert holder.seconds_left > 7


@pytest.mark.parametrize("fault", SILENT)
@pytest.mark.parametrize("path", STREAMS)
@pytest.mark.parametrize("idle_seconds", [0.1, 2.1, 3.1, 4.1, 5.9])
def test_streams_move_within_five_seconds(cluster, fault, path, idle_seconds):
    caller = cluster.caller()
    cluster.run(idle_seconds, *(STREAMS[path](caller) for _ in range(3)))
    cluster.faults = {A: fault}
    cluster.run(5)
    assert cluster.receivers(path) == [A] * 3 + [C] * 3


def test_a_watch_searches_again_soon_if_its_first_choice_is_down_too(cluster):
    cluster.run(0.1, watch(cluster.caller()))
    cluster.faults = {A: "frozen", C: "unplugged"}
    cluster.run(6.5)
    assert cluster.receivers("/watch") == [A, B]


@pytest.mark.parametrize("timeout", [1, 2, 3, 10])
@pytest.mark.parametrize("idle_seconds", [0, 2])
def test_a_response_that_arrives_during_a_stalled_check_is_used(cluster, timeout, idle_seconds):
    caller = cluster.caller()
    cluster.run(idle_seconds)
    cluster.connect_seconds, cluster.latency = math.inf, lambda: min(0.2 * timeout, 1.2)
    assert cluster.call(caller, GET, timeout) == A


def test_a_distant_client_leaves_a_node_without_a_leader(cluster):
    caller = cluster.caller()
    cluster.run(0.1, *(caller.call(GET, TimeBudget.start(1)) for _ in range(2)))  # two connections
    cluster.faults, cluster.connect_seconds, cluster.latency = {A: "leaderless"}, 0.4, lambda: 0.2
    assert cluster.call(caller, PUT) == C
    assert cluster.now < 3


def test_a_write_waits_out_an_election_on_its_node(cluster):
    async def elect():
        await cluster.sleep(2.5)
        cluster.faults = {C: "unplugged"}

    caller = cluster.caller()
    cluster.faults = {A: "leaderless", B: "leaderless", C: "unplugged"}
    cluster.run(0, elect())
    assert cluster.call(caller, PUT) == A
    assert cluster.receivers("/kv") == [A]


def test_a_write_without_any_leader_still_fails_with_a_known_outcome(cluster):
    caller = cluster.caller()
    cluster.faults = dict.fromkeys(MEMBERS, "leaderless")
    assert isinstance(cluster.call(caller, PUT), NoLeader)


@pytest.mark.parametrize(
    ("path", "latency"),
    [("/watch", (0.1, 0.9)), ("/watch", (0.6, 1.8)), ("/locks/wait", (0.1, 0.9))],
)
def test_streams_stay_while_all_nodes_are_slow(cluster, latency, path):
    callers = [cluster.caller() for _ in range(5)]
    cluster.run(1, *map(STREAMS[path], callers))
    cluster.latency = lambda: cluster.rng.uniform(*latency)
    cluster.run(60)
    assert cluster.receivers(path) == [A] * 5


@pytest.mark.parametrize(("progress_seconds", "checks"), [(5, 4), (2, 0)])
def test_idle_streams_share_their_checks(cluster, progress_seconds, checks):
    cluster.progress_seconds, caller = progress_seconds, cluster.caller()
    cluster.run(20, *(start(caller) for start in STREAMS.values() for _ in range(20)))
    assert cluster.receivers("/readyz") == [A] * checks


def test_a_client_stays_with_its_load_balancer_if_it_cannot_reach_the_members(cluster):
    caller, hidden = cluster.caller(("proxy:1",)), dict.fromkeys(MEMBERS, "unplugged")
    cluster.run(1, watch(caller))
    for outage_calls in (1, 2, 25):
        cluster.faults = {**hidden, "proxy:1": "frozen"}
        for _ in range(outage_calls):
            assert isinstance(cluster.call(caller, GET, 0.2), ClientError)
        cluster.faults = hidden
        assert cluster.call(caller, GET, 0.2) == "proxy:1"
    assert cluster.receivers("/watch") == ["proxy:1"]


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("seconds", [0.5, 1, 1.5, 3])
@pytest.mark.parametrize("request_", [GET, PUT], ids=["read", "write"])
def test_a_distant_node_gets_the_first_attempt_in_its_turn(cluster, fault, seconds, request_):
    caller = cluster.caller()
    cluster.faults = {A: fault, B: "frozen"}
    cluster.latency = lambda: 0.25
    results = [cluster.call(caller, request_, seconds) for _ in range(5)]
    assert results[2:] == [C] * 3


@pytest.mark.parametrize("seconds", [0.5, 1])
def test_a_distant_member_that_was_discovered_gets_its_turn_too(cluster, seconds):
    caller = cluster.caller((A,))
    cluster.faults, cluster.latency = {A: "frozen"}, lambda: 0.25
    assert [cluster.call(caller, GET, seconds) for _ in range(5)][-1] in {B, C}


def test_a_long_outage_does_not_postpone_the_turn_of_discovered_members(cluster):
    caller = cluster.caller((A,))
    cluster.faults = dict.fromkeys(MEMBERS, "rejects")
    for _ in range(10):
        cluster.call(caller, GET, 0.2)
    cluster.faults = {A: "unplugged"}
    assert [cluster.call(caller, GET, 0.2) for _ in range(4)][-1] in {B, C}


@pytest.mark.parametrize("interval", [0.05, 0.13])
def test_concurrent_calls_take_turns_too(cluster, interval):
    async def read():
        try:
            await caller.call(GET, TimeBudget.start(1.5))
        except ClientError:
            failed_at.append(cluster.now)

    caller, failed_at = cluster.caller(), []
    cluster.faults, cluster.latency = {A: "leaderless", B: "frozen"}, lambda: 0.25
    while cluster.now < 15:
        cluster.run(interval, read())
    assert max(failed_at, default=0) < 8
