"""Clients that compete for one lock, and the resource that the lock protects.

Each client runs the real :mod:`anchor.client.core.lock_protocol` in a simulated process that has
its own clock and is occasionally paused or killed. Two clients must never both believe that they
hold the lock, waiters must acquire it in order, and the lock must never become unobtainable.
With limits above 1 the lock is a semaphore, and the holders must never outnumber the limit of any
of them.

An operator occasionally breaks the lock. A block whose key did not last to its end must raise
LockLost, unless it has noticed the loss. A block whose key did last must not raise while its lock
is still valid. ``scenarios/test_lock_blocks.py`` checks that it outlasts failovers and outages.

If the cluster's clocks jump, a session can expire early. Two clients may then both believe that
they hold the lock, and only the fencing token distinguishes them.
"""

from __future__ import annotations

import random
from typing import cast

from anchor.client.clock import clock
from anchor.client.core.held import Held
from anchor.client.core.lock_protocol import GRACE_FRACTION, SAFE_FRACTION, LockProtocol
from anchor.client.core.lock_queue import LockQueue
from anchor.client.core.retry import RetryingCaller
from anchor.client.errors import ClientError, Locked, LockLost
from anchor.client.http.endpoints import Endpoints
from anchor.client.http.pool import ConnectionPool
from anchor.fsm import DeleteRange, Transaction, encode_command
from tests.simulation.plan import DRIFT, Plan
from tests.simulation.reference import Reference
from tests.simulation.workloads.http_transport import SimulatedConnections
from tests.simulation.workloads.process import Process, Signal
from tests.simulation.world.cluster import Cluster
from tests.support.raft.invariants import require

LOCK_NAME = b"l"
CALL_TIMEOUT_SECONDS = 3.0


class FencedResource:
    """A resource that rejects writes whose fencing token is lower than one it has seen.

    It also checks mutual exclusion, using a global view that no real process has.
    """

    def __init__(self, reference: Reference, plan: Plan) -> None:
        self.clients: list[LockClient] = []
        self.broken: set[int] = set()  # the tokens whose keys an operator has tried to delete
        self._reference = reference
        self.is_exclusive = plan.min_lifetime_ms(
            plan.lock_ttl_ms
        ) > SAFE_FRACTION * plan.lock_ttl_ms / (1 - DRIFT)
        self._is_semaphore = max(plan.lock_limits) > 1  # holders overlap, so tokens fence nothing
        self._last_token = 0  # the last token granted to any client
        self._highest_token = 0  # the highest token seen in a write

    def check(self, client: LockClient) -> None:
        """Check, after a client's step, that it holds the lock only if it is allowed to."""
        if not client.seconds_left:
            return
        if client.token != client.known_token:
            client.known_token = client.token
            self._check_new_holder(client)
        if self.is_exclusive and client.token not in self.broken:
            unbroken = [each for each in self.clients if each.token not in self.broken]
            others = [each for each in unbroken if each is not client and each.may_write()]
            claim = "more holders than the limit" if self._is_semaphore else "two lock holders"
            limit = min(each.limit for each in (client, *others))
            require(len(others) < limit, claim, client.id, *(each.id for each in others))
            if others:
                client.count("semaphore: shared")

    def _check_new_holder(self, client: LockClient) -> None:
        """Check that the lock is granted in queue order and that tokens increase."""
        model, token, prefix = self._reference.model, client.token, LOCK_NAME + b"/"
        creators = [
            after.value.decode()
            for revision, key, after, before in reversed(model.changes)
            if revision == token and key.startswith(prefix) and after and after.value and not before
        ]
        require(
            creators == [client.id],
            "token does not match the queue entry",
            client.id,
            token,
            creators,
        )
        limits = {each.id.encode(): each.limit for each in self.clients}
        ahead = [
            each.value
            for key, each in model.keys.items()
            if key.startswith(prefix) and each.value and each.create_revision < token
        ]
        require(
            len(ahead) < min([client.limit, *(limits[each] for each in ahead)]),
            "lock granted out of order",  # it took the slot of an earlier contender
            client.id,
            token,
            *ahead,
        )
        if self.is_exclusive and not self._is_semaphore:
            require(
                token > self._last_token,
                "fencing token regressed",
                client.id,
                token,
                self._last_token,
            )
        self._last_token = token

    def key_of(self, token: int) -> bytes | None:
        """Return the queue key with this token, if it still exists in truth."""
        for key, each in self._reference.model.keys.items():
            if key.startswith(LOCK_NAME + b"/") and each.value and each.create_revision == token:
                return key
        return None

    def write(self, client: LockClient, token: int) -> None:
        """Receive a write, possibly long after it was sent."""
        if self._is_semaphore or token >= self._highest_token:
            self._highest_token = token
            return
        client.count("lock: write fenced off")
        has_lock = token == client.token and client.seconds_left and token not in self.broken
        require(not (has_lock and self.is_exclusive), "lock holder fenced off", client.id, token)


class Block(Held):
    """The part of a ``Lock`` that both clients share. It keeps its log to itself."""

    is_logged = False

    def _log_once(self, token: int, _loss: LockLost) -> None:
        self._logged_token, self.is_logged = token, True


class Unawaited:
    """A request whose outcome does not matter."""

    deadline = 0.0

    def resolve(self, _outcome: object) -> None:
        """Ignore the outcome."""


class LockClient(Process):
    """A client that acquires and releases the lock in a loop."""

    def __init__(
        self,
        number: int,
        cluster: Cluster,
        rng: random.Random,
        plan: Plan,
        resource: FencedResource,
    ) -> None:
        super().__init__(f"locker {number}", cluster.agenda, cluster.trace)
        self.limit = plan.lock_limits[number % len(plan.lock_limits)]
        self.known_token = 0
        self.is_done = False
        self.rate.default = 1 + rng.uniform(-DRIFT, DRIFT)
        grace_ms = GRACE_FRACTION * plan.lock_ttl_ms / self.rate.default
        self._has_grace = (
            plan.min_lifetime_ms(plan.lock_ttl_ms) > grace_ms
        )  # False if its clock is too slow
        self._cluster = cluster
        self._rng = rng
        self._ttl_seconds = plan.lock_ttl_ms / 1000
        self._resource = resource
        self._is_stopping = False
        self._holding: LockProtocol | None = None
        resource.clients.append(self)
        cluster.agenda.after(plan.lock_ttl_ms * rng.random(), self._start)
        cluster.later(plan.lock_ttl_ms * (1 + 2 * rng.random()), self._inject_fault)

    @property
    def token(self) -> int:
        """The fencing token if the client holds the lock, otherwise 0."""
        return self._holding.token if self._holding and self.up else 0

    @property
    def seconds_left(self) -> float:
        """How long the client, by its own clock, is still guaranteed to hold the lock."""
        if self._holding is None or not self.up:
            return 0.0
        with self.local_clock():
            return self._holding.seconds_left

    def may_write(self) -> bool:
        """Return whether the client may hold the lock or still be in its grace period."""
        if self._has_grace and self._holding is not None and self.token:
            with self.local_clock():
                return self._holding.grace_seconds > 0
        return self.seconds_left > 0

    def work(self) -> None:
        """Check the lock's invariants after each step."""
        self._resource.check(self)

    def count(self, event: str) -> None:
        """Count an event that the resource observed."""
        self._cluster.trace.count(event)

    # ----------------------------------------------------------------- faults

    def _start(self) -> None:
        if not self.up:
            self.power_on()
            self.do(lambda: self.spawn(self._run()))

    def _inject_fault(self) -> None:
        """Break the lock, or pause or kill the process for a while."""
        rng, ttl_ms = self._rng, 1000 * self._ttl_seconds
        duration_ms = ttl_ms * rng.choice((0.3, 1.0, 2.5)) * rng.random()
        if rng.random() < 0.25:
            self.break_lock()
        elif rng.random() < 0.7:
            self.pause()
            self._cluster.later(duration_ms, self.resume)
        elif self.up:
            self.power_off()
            self._cluster.later(duration_ms, self._start)
        self._cluster.later(duration_ms + 3 * ttl_ms * rng.random(), self._inject_fault)

    def break_lock(self) -> None:
        """Delete the client's key if it holds the lock, as an operator would."""
        key, leader = self._resource.key_of(self.token), self._cluster.leader()
        if key is not None and leader is not None:
            self._resource.broken.add(self.token)
            command = encode_command(Transaction((), (DeleteRange(key, key + b"\0"),), ()))
            leader.transact(command, None, Unawaited())

    def stop(self) -> None:
        """After healing, acquire the lock one last time and finish."""
        self._is_stopping = True
        self._start()
        self.resume_all()

    # ----------------------------------------------------------------- main loop

    async def _run(self) -> None:
        transport = SimulatedConnections(self, self._cluster, self._rng)
        connections = cast("ConnectionPool", transport)
        endpoints = Endpoints(tuple(self._cluster.nodes))
        calls = RetryingCaller(
            endpoints, connections, self._rng, self.sleep_for, discovers_members=False
        )
        lines = LockQueue(calls, LOCK_NAME, (CALL_TIMEOUT_SECONDS, CALL_TIMEOUT_SECONDS))
        holding = self._holding = LockProtocol(lines, self.id, self._ttl_seconds, self.limit)
        while not self.is_done:
            if await self._acquire(holding, blocking=self._is_stopping or self._rng.random() < 0.7):
                is_last = self._is_stopping
                await self._hold(holding)
                self.is_done = is_last
            require(
                not transport.open_sessions,
                "session leaked",
                self.id,
                *transport.open_sessions,
            )
            if self._rng.random() < 0.5:  # otherwise reacquire immediately
                await self.sleep_for(0.2 * self._ttl_seconds * self._rng.random())

    async def _acquire(self, holding: LockProtocol, *, blocking: bool) -> bool:
        """Try to acquire the lock, with a random timeout unless ``blocking``."""
        count = self._cluster.trace.count
        try:
            await holding.acquire(None if blocking else self._ttl_seconds * self._rng.random())
        except Locked:
            count("lock: timed out")
        except ClientError as error:
            count(f"lock: {type(error).__name__}")
        else:
            count("lock: acquired")
            return True
        return False

    async def _hold(self, holding: LockProtocol) -> None:
        """Keep the lock alive like :class:`anchor.client.lock.Lock`, and write to the resource."""
        released, lost = Signal[bool](self), Signal[bool](self)
        style = self._rng.choice(("oblivious", "oblivious", "polls", "on_lost"))
        block = Block(holding, None, (lambda: None) if style == "on_lost" else None)

        async def is_released(seconds: float) -> bool:
            return bool(await released.wait(seconds))

        async def keep() -> None:
            if await block._renew_until_lost(is_released):
                self._cluster.trace.count("lock: lost")
                lost.send(True)

        self.spawn(keep())
        ttl_multiple = 0.0 if self._is_stopping else self._rng.choice((0.0, 0.3, 2.0))
        release_at = clock() + ttl_multiple * self._ttl_seconds * self._rng.random()
        if ttl_multiple and self._rng.random() < 0.3:  # Other faults rarely hit a holder.
            self._cluster.later(1000 * (release_at - clock()) * self._rng.random(), self.break_lock)
        while True:
            if await self._wait_if_lost(holding, lost):
                break
            delay_ms = 1000 * self._ttl_seconds * self._rng.random() ** 4
            self._agenda.after(delay_ms, self._resource.write, self, holding.token)
            if clock() >= release_at or self._is_stopping:
                break
            await self.sleep_for(0.1 * self._ttl_seconds)
        released.send(True)
        has_noticed = block.lost if style == "polls" else style == "on_lost" and bool(lost.value)
        await self._leave(block, has_noticed=has_noticed)

    async def _leave(self, block: Block, *, has_noticed: bool) -> None:
        """End a block normally, and compare what it reports with the truth."""
        token, valid_until = block.token, clock() + block.seconds_left
        was_held = self._resource.key_of(token) is not None
        try:
            await block._release(ends_normally=True)
        except LockLost as error:
            self.count("lock: doubt raised" if was_held else "lock: loss raised")
            require(not has_noticed, "noticed loss raised", self.id, token)
            require(block.is_logged, "lock loss not logged", self.id, token)
            is_intact = was_held and token not in self._resource.broken
            is_valid = self._resource.is_exclusive and clock() < valid_until
            require(not (is_intact and is_valid), "valid lock reported lost", self.id, error)
        else:
            self.count("lock: block ended" if was_held else "lock: loss noticed")
            require(was_held or has_noticed, "lock lost in silence", self.id, token)

    async def _wait_if_lost(self, holding: LockProtocol, lost: Signal[bool]) -> bool:
        """Return True once the loss of the lock is reported, or False if it is still held."""
        while not holding.seconds_left:
            session = holding._session
            used_at = session and session.used_at
            if await lost.wait(self._ttl_seconds):
                return True
            was_renewed = session is not None and session.used_at != used_at
            require(was_renewed, "lock lost without notification", self.id)
        return False
