"""Hours in the life of one job, with the real protocol, in virtual time against one register.

``tests/simulation/workloads/ticks.py`` runs the protocol against Raft, but only for seconds. Here
the hosts act as ``cron`` does, responses get lost, schedules change and the cluster is restored.
A host of 0.11.0 is modeled by what it does to the record: it writes only claims, without progress.
"""

from __future__ import annotations

import heapq
import itertools
import json
import random
import types
from collections import Counter
from email.utils import formatdate
from types import SimpleNamespace

from anchor.client.errors import ClientError
from anchor.client.http.connections import Response
from anchor.client.ticks.protocol import TickProtocol
from anchor.client.ticks.schedule import Interval, to_ms
from anchor.conventions.jobs import Record, parse_job
from anchor.conventions.revisions import revision_by_clock

START = 1_800_000_000
CLAIM_FIELDS = ("time", "owner", "schedule", "claimed")
_POLL_SECONDS = 5  # The real second would only make this slower.


@types.coroutine
def sleep(seconds):
    yield seconds


class World:
    """The clock, the job's key and the hosts."""

    def __init__(self, seed, loss=0.0):
        self.rng = random.Random(seed)
        self.now = START + 3600 * self.rng.random()
        self.loss = loss  # the probability of a lost request, and that of a lost response
        self.value, self.mod_revision, self.revision = None, 0, 1
        self.down_until = 0.0
        self.runs = Counter()  # by scheduled time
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
        return self.value and parse_job(b"j.ticks", self.value, self.revision, int(1000 * self.now))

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

    def close(self):
        for host in self.hosts:
            host.kill()


class Host:
    """A process of ``cron``, which is also the protocol's ``Host`` and its ``Operations``."""

    def __init__(self, world, period, **options):
        self._world, self._name = world, f"host{len(world.hosts)}"
        self.is_old = options.get("is_old", False)
        self.has_lock = options.get("has_lock", False)
        self.run_seconds = options.get("run_seconds", lambda: 1)
        self.exit_code = 0
        self.is_running = self.is_stopped = False
        self._skew = options.get("skew", 0)
        self._is_cron = options.get("is_cron", True)
        schedule = Interval(1000 * period)
        self._protocol = TickProtocol(self, "j", schedule, options.get("grace", 300), self)
        self._protocol.has_heartbeats = self._is_cron
        self._task = self._run()
        world.spawn(self._task)

    def stop(self):
        self.is_stopped = self._protocol.is_closed = True

    def kill(self):
        self.is_stopped = True
        self._task.close()

    async def _run(self):
        protocol, world = self._protocol, self._world
        while tick := await protocol.next(lambda seconds: sleep(_POLL_SECONDS * seconds)):
            world.runs[to_ms(tick.time)] += 1
            if self.has_lock and world.lock_holder and not world.lock_holder.is_stopped:
                await protocol.finish(None)
                continue
            world.lock_holder, self.is_running = self, True
            end = world.now + self.run_seconds()
            while world.now < end and not self.is_stopped:
                await sleep(min(_POLL_SECONDS, end - world.now))
                if self._is_cron:
                    await protocol.heartbeat()
            world.lock_holder, self.is_running = None, False
            await protocol.finish(None if self.is_stopped else self.exit_code)
        await protocol.flush()

    def wall_clock_ms(self):
        return int(1000 * (self._world.now + self._skew))

    def monotonic(self):
        return self._world.now

    def owner(self):
        return self._name

    name = owner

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
        succeeded = all(
            each.get("mod_revision") == {"=": world.mod_revision} for each in conditions
        )
        if succeeded:
            self._write(operations[0])
        await self._travel()
        return SimpleNamespace(succeeded=succeeded)

    def _write(self, put):
        world, fields = self._world, json.loads(put["value"])
        if self.is_old:
            fields = {name: fields[name] for name in CLAIM_FIELDS}
            if world.value and fields["time"] == json.loads(world.value)["time"]:
                return
        old, world.value = world.value, json.dumps(fields).encode()
        if old:
            new = Record.decode(world.value)
            ends = [last for _, last in Record.decode(old).ranges]
            world.has_erased_claim |= not all(new.blocked_until(each, 0) for each in ends)
        world.mod_revision = world.revision = world.revision + 1
        world.writes += 1
