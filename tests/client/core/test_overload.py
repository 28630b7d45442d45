"""The real caller, locks and registrations against a model of a busy cluster, in virtual time."""

import contextlib
import json
import time
from collections import Counter
from itertools import pairwise

import pytest

from anchor.client.core import backoff
from anchor.client.core.lock_protocol import LockProtocol, LockQueue
from anchor.client.core.retry import RetryingCaller, TimeBudget
from anchor.client.discovery.manager import RegistrationManager
from anchor.client.discovery.plan import DesiredState, RegistrationState
from anchor.client.errors import Refused
from anchor.client.http.connections import NotSent, Request, Response
from anchor.client.http.endpoints import Endpoints
from tests.client.core.virtual_time import Scheduler

REVISION = 7


class World(Scheduler):
    """The clock, the connection pool and the managers' runtime."""

    def __init__(self):
        super().__init__()
        self.requests = []  # the time, endpoint and path
        self.admits = lambda: True
        self.down = ""
        self.leader = self.on_silence = None
        self.is_lock_free = True
        self.sessions = {}  # the revisions of their keys

    def caller(self):
        endpoints = Endpoints(("a", "b", "c"))
        return RetryingCaller(endpoints, self, self.rng, self.sleep, discovers_members=False)

    async def wait_until(self, condition, seconds):
        if not condition():
            await self.sleep(seconds)

    def notify(self):
        """Do nothing: no test changes a desired state that a manager waits for."""

    def times(self, suffix=""):
        return [at for at, _, path in self.requests if path.endswith(suffix)]

    async def exchange(self, endpoint, request, _seconds, _connect_seconds, on_silence=None, *_):
        self.requests.append((self.now, endpoint, request.path))
        self.on_silence = on_silence
        await self.sleep(0.002)
        if endpoint in self.down:
            raise NotSent("connection refused")
        status, fields = self._respond(request)
        headers = {"Content-Type": "application/problem+json"}
        return Response(status, headers, json.dumps(fields).encode())

    def _respond(self, request):
        if request.path.endswith("/keepalive"):
            if (revisions := self.sessions.get(request.path.split("/")[2])) is None:
                return 410, {"code": "session_expired"}
            return 200, {"mod_revisions": revisions}
        if request.path.startswith("/locks/") or not self.admits():
            return 503, {"code": "overloaded", "effect": "none", "leader": self.leader}
        body = json.loads(request.body or "{}")
        if request.path == "/sessions":
            self.sessions[session := self.rng.randbytes(16).hex()] = []
            return 201, {"session": session, **body}
        if "if" not in body:
            return 200, {"results": [{"value": None} for _ in body.get("then", ())]}
        for put in body.get("then", ()):
            self.sessions[put["session"]].append(REVISION)
        return 200, {"succeeded": self.is_lock_free, "revision": REVISION, "results": []}


@pytest.fixture
def world(monkeypatch):
    world = World()
    monkeypatch.setattr(time, "clock_gettime", lambda _: world.now)
    monkeypatch.setattr(backoff._RNG, "random", world.rng.random)
    yield world
    world.close()


async def read(caller, seconds):
    with contextlib.suppress(Refused):
        await caller.call(Request("GET", "/kv/k"), TimeBudget.start(seconds, seconds))


def lock(world, ttl, limit=1):
    caller = world.caller()
    return LockProtocol(LockQueue(caller, "job", (10.0, 10.0)), "", ttl, limit)


def register(world, ttl):
    manager = RegistrationManager(world.caller(), world, ttl)
    manager.add(RegistrationState(b"k", None, DesiredState(b"v")))
    world.run(0, manager.keep())
    return manager


def gaps(times):
    return [later - earlier for earlier, later in pairwise(times)]


def test_a_call_pauses_before_each_attempt(world):
    world.admits = lambda: False
    world.run(11, read(world.caller(), 10))
    assert len(world.requests) <= 12
    assert all(0.25 <= each <= 2.01 for each in gaps(world.times()))
    assert {endpoint for _, endpoint, _ in world.requests} == {"a", "b", "c"}


def test_a_dead_or_stalled_node_is_left_at_once(world):
    world.down, world.leader, world.admits = "a", "n3", lambda: False
    world.run(0.2, read(world.caller(), 10))
    assert [endpoint for _, endpoint, _ in world.requests] == ["a", "b", "c"]


def test_requests_are_not_hedged_soon_after_overload(world):
    async def hedges(on_silence):
        await world.sleep(2)
        assert not await on_silence()
        await world.sleep(5)
        assert await on_silence()

    world.admits = lambda: world.now > 0.1
    world.run(1, read(world.caller(), 10))
    world.run(8, hedges(world.on_silence))
    assert not world.tasks


@pytest.mark.parametrize(("ttl", "limit"), [(1, 1), (15, 2)])
def test_a_holder_keeps_its_lock_until_its_key_is_deleted(world, ttl, limit):
    holder = lock(world, ttl, limit)
    world.run(0.1, holder.acquire(None))
    world.admits = lambda: False
    world.run(60, holder.keep_alive(world.sleep))
    assert holder.seconds_left
    world.sessions = {each: [] for each in world.sessions}
    world.run(ttl)
    assert not holder.seconds_left


@pytest.mark.parametrize("ttl", [1, 3, 15])
def test_a_waiter_renews_while_its_stream_is_rejected(world, ttl):
    world.is_lock_free = False
    world.run(60, lock(world, ttl).acquire(None))
    assert max(gaps([0, *world.times("/keepalive"), 60])) < 0.6 * ttl
    assert len(world.sessions) == 1


@pytest.mark.parametrize("ttl", [1, 3, 10])
def test_a_registration_renews_while_another_is_rejected(world, ttl):
    manager = register(world, ttl)
    world.run(0.1)
    world.admits = lambda: False
    manager.add(RegistrationState(b"other", None, DesiredState(b"v")))
    world.run(60)
    assert max(gaps([0, *world.times("/keepalive"), 60])) < 0.6 * ttl
    assert len(world.requests) < 60 * (2 + 9 / ttl)


@pytest.mark.costly
def test_a_fleet_spreads_its_renewals_and_registers_again_after_a_restart(world):
    hosts, served = 250, Counter()

    def admits():  # as 1,000 requests a second are for 5,000 hosts
        served[tenth := int(10 * world.now)] += 1
        return served[tenth] <= hosts / 50

    def peak_renewals():
        world.requests.clear()
        world.run(10)
        assert world.times() == world.times("/keepalive")
        return max(Counter(int(10 * at) for at in world.times()).values())

    for _ in range(hosts):
        register(world, 10)
    world.run(1)
    assert peak_renewals() < hosts / 10
    world.down = "abc"
    world.run(20)
    world.down, world.sessions, world.admits = "", {}, admits
    world.run(30)
    assert sum(map(len, world.sessions.values())) == hosts
    assert peak_renewals() < hosts / 10
