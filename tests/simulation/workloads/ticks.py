"""Processes that share one schedule, with the real :mod:`anchor.client.ticks.protocol`.

They are paused and killed, and their wall clocks jump by up to a year. No time may go to two of
them, although they also write outcomes. After healing, each must get one more tick, whatever was
claimed in the future before.
"""

from __future__ import annotations

from email.utils import formatdate

from anchor.client.core.operations import Operations
from anchor.client.ticks.protocol import TickProtocol
from anchor.client.ticks.schedule import Interval
from tests.simulation.workloads.http_transport import SimulatedConnections
from tests.simulation.workloads.process import Process
from tests.support.raft.invariants import require

PERIOD_MS = 250
START_MS = 1_800_000_000_000
CLOCK_ERRORS_MS = (0, 0, 0, 0, 0, 0, 2, -2, 400, -400, 1500, -3000, -3_600_000, 365 * 86_400_000)


class DatedConnections(SimulatedConnections):
    """Adds the Date header that a real node sends."""

    async def exchange(self, *arguments):
        response = await super().exchange(*arguments)
        response.headers["Date"] = formatdate(
            (START_MS + self._cluster.agenda.now_ms) / 1000, usegmt=True
        )
        return response


class TickClient(Process):
    """A process that iterates over the ticks. It is also the protocol's ``Host``."""

    def __init__(self, number, cluster, rng, winners):
        super().__init__(f"ticker {number}", cluster.agenda, cluster.trace)
        self.is_done = False
        self._cluster = cluster
        self._rng = rng
        self._winners = winners  # the process that got each time
        self._clock_error_ms = 0
        self._is_stopping = False
        cluster.agenda.after(PERIOD_MS * rng.random(), self._start)
        cluster.later(2000 * rng.random(), self._inject_fault)

    def wall_clock_ms(self):
        return int(START_MS + self.now_ms + self._clock_error_ms)

    def monotonic(self):
        return self.clock_ms() / 1000

    def name(self):
        return self.id

    def owner(self):
        return f"{self.id}.{self.start_count}"

    def log(self, _level, message):
        if message.endswith("retrying"):
            self._cluster.trace.count("tick: outage")

    def stop(self):
        """After healing, correct the clock, get one last tick and finish."""
        self._is_stopping, self._clock_error_ms = True, 0
        self._start()
        self.resume_all()

    def _start(self):
        if not self.up:
            self.power_on()
            self.do(lambda: self.spawn(self._run()))

    def _inject_fault(self):
        rng = self._rng
        duration_ms, draw = 1500 * rng.random() ** 2, rng.random()
        if draw < 0.6:
            self._clock_error_ms = rng.choice(CLOCK_ERRORS_MS)
        elif draw < 0.85:
            self.pause()
            self._cluster.later(duration_ms, self.resume)
        elif self.up:
            self.power_off()
            self._cluster.later(duration_ms, self._start)
        self._cluster.later(duration_ms + 600 * rng.random(), self._inject_fault)

    async def _run(self):
        operations = Operations(
            tuple(self._cluster.nodes),
            timeout=self._rng.choice((1.5, 3.0)),
            patience=3.0,
            sessions=True,
            sleep=self.sleep_for,
            connections=DatedConnections(self, self._cluster, self._rng),
            credentials=None,
            make_watch=None,
        )
        operations._caller._rng = self._rng
        protocol = TickProtocol(operations, "t", Interval(PERIOD_MS), 10.0, self)
        while not self.is_done:
            tick = await protocol.next(self.sleep_for)
            winner = self._winners.get(tick.time)
            require(winner is None, "time claimed twice", tick.time, winner, self.id)
            self._winners[tick.time] = self.id
            self._cluster.trace.count("tick: claimed")
            self.is_done = self._is_stopping
            await self.sleep_for(self._rng.choice((0, 0, 0, 0.6)) * self._rng.random())
            await protocol.finish(self._rng.choice((0, 1)))
