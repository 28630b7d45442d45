"""Hours in the life of one job, with the real protocol, in virtual time against one register.

``tests/simulation/workloads/ticks.py`` runs the protocol against Raft, but only for seconds. Here
the hosts act as ``cron`` or as a Python loop does, responses get lost, schedules change, and the
record is deleted or restored. ``World.history`` has what really happened.

``test_old_hosts.py`` runs the same stories with the real code of 0.12.0.
"""

from __future__ import annotations

import heapq
import itertools
import json
import random
import types
from collections import Counter
from dataclasses import dataclass, replace
from email.utils import formatdate
from types import SimpleNamespace

from anchor.client.errors import ClientError
from anchor.client.http.connections import Response
from anchor.client.ticks.protocol import TickProtocol
from anchor.client.ticks.schedule import Interval, to_ms
from anchor.conventions.jobs import Record, parse_job
from anchor.conventions.revisions import revision_by_clock

START = 1_800_000_000
OLD_FIELDS = {"time", "owner", "schedule", "claimed", "last", "running", "next", "due"}
SUCCESS, FAILURE, MISS = "success", "failure", "miss"
_MISSING = -1
_POLL_SECONDS = 5  # The real second would only make this slower.


@types.coroutine
def sleep(seconds):
    yield seconds


@dataclass
class TrueRun:
    """A run as it really went. It has no ``result`` while it is in progress."""

    time_ms: int
    start: float
    end: float | None = None
    result: str | None = None


class ModelOfOldProtocol(TickProtocol):
    """Acts as 0.12.0 does: only its claims create the record, and its loops only ``report``.

    :class:`Host` erases the fields that 0.12.0 does not know.
    """

    async def next(self, pause):
        self.is_running = False
        return await super().next(pause)

    async def leave(self, _error=None):
        self.is_running = False
        await super().leave()

    async def _read(self, *timeout):
        """Pass a missing record off as an empty one, in which any time can be claimed."""
        reading = await super()._read(*timeout)
        return reading._replace(mod_revision=reading.mod_revision or _MISSING)

    def _prepare_claim(self, reading, due_ms):
        claim, record = super()._prepare_claim(reading, due_ms)
        if self.is_loop:
            record = replace(record, progress=record.progress._replace(due_ms=None))
        return claim, record


class World:
    """The clock, the job's key and the hosts."""

    protocol, old_protocol, parse_job = TickProtocol, ModelOfOldProtocol, staticmethod(parse_job)

    def __init__(self, seed, loss=0.0):
        self.rng = random.Random(seed)
        self.now = START + 3600 * self.rng.random()
        self.loss = loss  # the probability of a lost request, and that of a lost response
        self.value, self.mod_revision, self.revision = None, 0, 1
        self.down_until = 0.0
        self.runs = Counter()  # by scheduled time
        self.history = []
        self.has_false_success = False  # whether a tick has named a success that was none
        self.lock_holder = None
        self.writes, self.has_erased_claim = 0, False
        self.hosts = []
        self._agenda, self._numbers = [], itertools.count()

    def spawn(self, coroutine, seconds=0.0):
        heapq.heappush(self._agenda, (self.now + seconds, next(self._numbers), coroutine))

    def advance(self, seconds):
        """Let time pass, and return the job's state."""
        end = self.now + seconds
        while self._agenda and self._agenda[0][0] <= end:
            self.now, _, coroutine = heapq.heappop(self._agenda)
            if coroutine.cr_frame is not None:
                try:
                    self.spawn(coroutine, coroutine.send(None))
                except StopIteration:
                    continue
        self.now = end
        return self.job.state if self.job else None

    @property
    def job(self):
        now_ms = int(1000 * self.now)
        return self.value and self.parse_job(b"j.ticks", self.value, self.revision, now_ms)

    def states(self, seconds):
        """Let time pass, and return all states that the job had."""
        return {self.advance(10) for _ in range(int(seconds / 10))}

    def start(self, period, **options):
        host = Host(self, period, **options)
        self.hosts.append(host)
        return host

    def backup(self):
        return self.value, self.mod_revision

    def restore(self, backup):
        """The cluster is down for longer than any request lasts."""
        self.down_until = self.now + 20
        self.advance(19)
        self.value, self.mod_revision = backup
        self.revision = revision_by_clock(self.now)

    def delete(self):
        self.value, self.mod_revision, self.revision = None, 0, self.revision + 1

    def close(self):
        for host in self.hosts:
            host.kill()


class Host:
    """A process of the job, which is also the protocol's ``Host`` and its ``Operations``.

    Unless it ``is_cron``, it is a Python loop. If its ``exit_code`` is None, each run raises an
    exception, and a supervisor restarts the process. Only ``has_with`` records that exception.
    """

    def __init__(self, world, period, **options):
        self._world, self._name = world, f"host{len(world.hosts)}"
        self.is_old = options.get("is_old", False)
        self.has_lock = options.get("has_lock", False)
        self.run_seconds = options.get("run_seconds", lambda: 1)
        self.exit_code = 0
        self.is_running = self.is_stopped = False
        self._skew = options.get("skew", 0)
        self.is_cron, self._has_with = options.get("is_cron", True), options.get("has_with", True)
        self._schedule, self._grace = Interval(1000 * period), options.get("grace", 300)
        self._starts, self._current = 0, None
        self._start_process()
        self._task = self._run()
        world.spawn(self._task)

    def _start_process(self):
        kind = self._world.old_protocol if self.is_old else self._world.protocol
        self._protocol = kind(self, "j", self._schedule, self._grace, self)
        self._protocol.is_loop, self._protocol.is_closed = not self.is_cron, self.is_stopped
        self._starts += 1

    @property
    def has_claim(self):
        """Whether a stop would cost a run, also one whose claim is still on its way."""
        return self.is_running or self._protocol._pending is not None

    def stop(self):
        self.is_stopped = self._protocol.is_closed = True

    def kill(self):
        self.is_stopped = True
        self._end(MISS)
        self._task.close()

    def _end(self, result):
        if self._current:
            self._current.end, self._current.result = self._world.now, result
        if self._world.lock_holder is self:
            self._world.lock_holder = None
        self._current, self.is_running = None, False

    async def _run(self):
        world = self._world
        while tick := await self._protocol.next(lambda seconds: sleep(_POLL_SECONDS * seconds)):
            world.runs[to_ms(tick.time)] += 1
            if success := getattr(tick, "last_success", None):
                times = (each.time_ms for each in world.history[::-1] if each.result == SUCCESS)
                world.has_false_success |= to_ms(success) not in times
            self._current = TrueRun(to_ms(tick.time), world.now)
            world.history.append(self._current)
            if self.has_lock and self.is_cron and world.lock_holder:
                self._end(MISS)
                await self._protocol.abandon(is_skipped=True)
            elif await self._work():
                await self._report()
            else:
                self._end(MISS)
                break
        await self._protocol.leave()

    async def _work(self):
        """Return False if a stop has interrupted the run."""
        world = self._world
        world.lock_holder, self.is_running = world.lock_holder or self, True
        end = world.now + self.run_seconds()
        while world.now < end and not self.is_stopped:
            await sleep(min(_POLL_SECONDS, end - world.now))
            if self.is_cron or not self.is_old:
                await self._protocol.heartbeat()
        return not self.is_stopped

    async def _report(self):
        protocol, code = self._protocol, self.exit_code
        if code is None:
            self._end(FAILURE if self._has_with else MISS)
            if self._has_with:
                await protocol.leave(ValueError())
            self._start_process()
        else:
            self._end(FAILURE if code else SUCCESS)
            if code or self.is_cron or self.is_old:
                await protocol.finish(code)

    def wall_clock_ms(self):
        return int(1000 * (self._world.now + self._skew))

    def monotonic(self):
        return self._world.now

    def owner(self):
        return f"{self._name}.{self._starts}"

    def name(self):
        return self._name

    def log(self, _level, _message):
        pass

    def delays(self, *_):
        return SimpleNamespace(next=lambda: 1.0)

    async def _travel(self):
        world = self._world
        await sleep(2 * world.rng.random() ** 4)
        if world.now < world.down_until or (
            not self.is_stopped and world.rng.random() < world.loss
        ):
            await sleep(3)
            raise ClientError("no response")

    async def _call(self, _request, _timeout):
        await self._travel()
        world = self._world
        headers = {"Date": formatdate(world.now, usegmt=True), "X-Revision": str(world.revision)}
        entry = {
            "key": "j.ticks", "key_encoding": "utf-8", "value": (world.value or b"").decode(),
            "create_index": 1, "mod_index": 1, "version": 1, "mod_revision": world.mod_revision,
        }  # fmt: skip
        response = Response(200 if world.value else 404, headers, json.dumps(entry).encode())
        await self._travel()
        return response

    async def txn(self, conditions, operations, **_):
        await self._travel()
        world = self._world
        matches = [{"=": world.mod_revision}, {"=": world.mod_revision or _MISSING}]
        succeeded = all(each.get("mod_revision") in matches for each in conditions)
        if succeeded:
            self._write(operations[0])
        await self._travel()
        return SimpleNamespace(succeeded=succeeded)

    def _write(self, put):
        world, fields = self._world, json.loads(put["value"])
        if self.is_old:
            fields = {name: value for name, value in fields.items() if name in OLD_FIELDS}
            if not fields["claimed"]:
                return
        old, world.value = world.value, json.dumps(fields).encode()
        if old:
            new = Record.decode(world.value)
            ends = [last for _, last in Record.decode(old).ranges]
            world.has_erased_claim |= not all(new.blocked_until(each, 0) for each in ends)
        world.mod_revision = world.revision = world.revision + 1
        world.writes += 1
