"""Clients that want the same lock, and what it guards.

They run :mod:`anchor.client.core.lock_protocol` itself, each in a process with a clock of its own that is
stopped and killed now and then. What may never be: two who both know that they hold the lock, one
who came later and is first, or a lock that nobody can have any more.

Clocks of the cluster may jump, and end a session too early. Then two may believe that they hold the
lock, and only the token tells them apart.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from anchor.client.clock import clock
from anchor.client.core.lock_protocol import GRACE_SHARE, SAFE_SHARE, Holding, Lines
from anchor.client.core.retry import Calls
from anchor.client.endpoints import Endpoints
from anchor.client.errors import ClientError, Locked
from tests.raft.invariants import require
from tests.simulation.exchanges import SimulatedConnections
from tests.simulation.plan import DRIFT
from tests.simulation.process import Process, Signal

if TYPE_CHECKING:
    import random

    from anchor.client.connections import Connections
    from tests.simulation.chronicle import Reference
    from tests.simulation.cluster import Cluster
    from tests.simulation.plan import Plan

LOCK_NAME = b"l"
CALL_TIMEOUT_SECONDS = 3.0


class FencedResource:
    """Something that takes writes of whoever has the lock, and refuses a lower token than before.

    It also sees, as nobody in the world can, who has the lock at one instant.
    """

    def __init__(self, reference: Reference, plan: Plan) -> None:
        self.clients: list[LockClient] = []
        self._reference = reference
        self._is_exclusive = plan.min_lifetime_ms(
            plan.lock_ttl_ms
        ) > SAFE_SHARE * plan.lock_ttl_ms / (1 - DRIFT)
        self._last_token = 0  # that anybody got
        self._highest_token = 0  # that came with a write

    def check(self, client: LockClient) -> None:
        """This one has done something: see whether it has the lock now, and may."""
        if not client.seconds_left:
            return
        if client.token != client.known_token:
            client.known_token = client.token
            self._check_new_holder(client)
        if self._is_exclusive:
            others = [each.id for each in self.clients if each is not client and each.may_write()]
            require(not others, "two hold a lock", client.id, *others)

    def _check_new_holder(self, client: LockClient) -> None:
        """Whoever comes first is served first, and tokens grow."""
        model, token, prefix = self._reference.model, client.token, LOCK_NAME + b"/"
        creators = [
            after.value.decode()
            for revision, key, after, before in reversed(model.changes)
            if revision == token and key.startswith(prefix) and after and not before
        ]
        require(
            creators == [client.id], "a token that is not of its place", client.id, token, creators
        )
        queue = [each.create_revision for key, each in model.keys.items() if key.startswith(prefix)]
        require(min(queue, default=token) >= token, "out of turn", client.id, token, *queue)
        if self._is_exclusive:
            require(token > self._last_token, "tokens fall", client.id, token, self._last_token)
        self._last_token = token

    def write(self, client: LockClient, token: int) -> None:
        """A write arrives, perhaps long after it was sent."""
        if token >= self._highest_token:
            self._highest_token = token
            return
        client.on_write_rejected()
        has_lock = token == client.token and client.seconds_left
        require(not (has_lock and self._is_exclusive), "a holder is refused", client.id, token)


class LockClient(Process):
    """One client that takes the lock again and again."""

    def __init__(
        self,
        number: int,
        cluster: Cluster,
        chance: random.Random,
        plan: Plan,
        resource: FencedResource,
    ) -> None:
        super().__init__(f"locker {number}", cluster.agenda, cluster.trace)
        self.known_token = 0
        self.is_done = False
        self.rate.default = 1 + chance.uniform(-DRIFT, DRIFT)
        grace_ms = GRACE_SHARE * plan.lock_ttl_ms / self.rate.default
        self._has_grace = (
            plan.min_lifetime_ms(plan.lock_ttl_ms) > grace_ms
        )  # else its clock is too slow
        self._cluster = cluster
        self._chance = chance
        self._ttl_seconds = plan.lock_ttl_ms / 1000
        self._resource = resource
        self._is_stopping = False
        self._holding: Holding | None = None
        resource.clients.append(self)
        cluster.agenda.after(plan.lock_ttl_ms * chance.random(), self._start)
        cluster.later(plan.lock_ttl_ms * (1 + 2 * chance.random()), self._inject_fault)

    @property
    def token(self) -> int:
        """That of the lock, if it has that."""
        return self._holding.token if self._holding and self.up else 0

    @property
    def seconds_left(self) -> float:
        """So long it has the lock for certain, as it would say itself if it were asked now."""
        if self._holding is None or not self.up:
            return 0.0
        with self.local_clock():
            return self._holding.seconds_left

    def may_write(self) -> bool:
        """Whether it may have the lock, or not have ended yet what it did under it."""
        if self._has_grace and self._holding is not None and self.token:
            with self.local_clock():
                return self._holding.grace_seconds > 0
        return self.seconds_left > 0

    def work(self) -> None:
        """It has done something."""
        self._resource.check(self)

    def on_write_rejected(self) -> None:
        """What the lock guards did not take its write."""
        self._cluster.trace.count("lock: refused by its token")

    # ----------------------------------------------------------------- trouble

    def _start(self) -> None:
        if not self.up:
            self.turn_on()
            self.do(lambda: self.spawn(self._run()))

    def _inject_fault(self) -> None:
        """Be stopped for a while, or killed."""
        chance, ttl_ms = self._chance, 1000 * self._ttl_seconds
        duration_ms = ttl_ms * chance.choice((0.3, 1.0, 2.5)) * chance.random()
        if chance.random() < 0.7:
            self.pause()
            self._cluster.later(duration_ms, self.resume)
        elif self.up:
            self.turn_off()
            self._cluster.later(duration_ms, self._start)
        self._cluster.later(duration_ms + 3 * ttl_ms * chance.random(), self._inject_fault)

    def stop(self) -> None:
        """All is healed: get the lock, and that is all."""
        self._is_stopping = True
        self._start()
        self.resume_all()

    # ----------------------------------------------------------------- what it does

    async def _run(self) -> None:
        transport = SimulatedConnections(self, self._cluster, self._chance)
        connections = cast("Connections", transport)
        endpoints = Endpoints(tuple(self._cluster.nodes))
        calls = Calls(endpoints, connections, self._chance, self.sleep_for, looks_around=False)
        lines = Lines(calls, LOCK_NAME, (CALL_TIMEOUT_SECONDS, CALL_TIMEOUT_SECONDS))
        holding = self._holding = Holding(calls, lines, self.id, self._ttl_seconds)
        while not self.is_done:
            if await self._acquire(
                holding, blocking=self._is_stopping or self._chance.random() < 0.7
            ):
                is_last = self._is_stopping
                await self._hold(holding)
                self.is_done = is_last
            require(
                not transport.open_sessions,
                "a session is left behind",
                self.id,
                *transport.open_sessions,
            )
            if self._chance.random() < 0.5:  # else it wants the lock again at once
                await self.sleep_for(0.2 * self._ttl_seconds * self._chance.random())

    async def _acquire(self, holding: Holding, *, blocking: bool) -> bool:
        """Get it; somebody who does not wait for ever may not."""
        count = self._cluster.trace.count
        try:
            await holding.acquire(None if blocking else self._ttl_seconds * self._chance.random())
        except Locked:
            count("lock: had by another")
        except ClientError as error:
            count(f"lock: {type(error).__name__}")
        else:
            count("lock: had")
            return True
        return False

    async def _hold(self, holding: Holding) -> None:
        """Do what :class:`anchor.client.lock.Lock` does, and write to what it guards meanwhile."""
        released, lost = Signal[bool](self), Signal[bool](self)

        async def is_released(seconds: float) -> bool:
            return bool(await released.wait(seconds))

        async def keep() -> None:
            if not await holding.keep(is_released):
                self._cluster.trace.count("lock: lost")
                lost.send(True)

        self.spawn(keep())
        ttl_multiple = 0.0 if self._is_stopping else self._chance.choice((0.0, 0.3, 2.0))
        release_at = clock() + ttl_multiple * self._ttl_seconds * self._chance.random()
        while True:
            if await self._wait_if_lost(holding, lost):
                break
            delay_ms = 1000 * self._ttl_seconds * self._chance.random() ** 4
            self._agenda.after(delay_ms, self._resource.write, self, holding.token)
            if clock() >= release_at or self._is_stopping:
                break
            await self.sleep_for(0.1 * self._ttl_seconds)
        released.send(True)
        await holding.release()

    async def _wait_if_lost(self, holding: Holding, lost: Signal[bool]) -> bool:
        """Wait to hear that the lock is lost, if it is; False if it has it, or was in time."""
        while not holding.seconds_left:
            session = holding._session
            used_at = session and session.used_at
            if await lost.wait(self._ttl_seconds):
                return True
            was_renewed = session is not None and session.used_at != used_at
            require(was_renewed, "lost, and not told so", self.id)
        return False
