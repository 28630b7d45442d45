"""Generates stories about the probation, plays them, and finds the promises that they break.

A *plot* combines a server's habits, a change, an outage, a faulty host and a follow-up. It is
played on four simulated hosts of a rollout, or on one host with the real ``Cache``.
"""

import contextlib
import math
import random
from dataclasses import dataclass
from functools import cached_property, partial
from itertools import product
from unittest import mock

from anchor.agent.delivery import fallback
from anchor.agent.delivery.variables import variables_of
from tests.agent.delivery.rollout.simulation import Machine
from tests.agent.delivery.rollout.stories import HOUR, MINUTE, TICK_SECONDS, Story

NEVER = math.inf
CHANGED_AT = 100 * HOUR
TRIAL_SECONDS, RESTART_SECONDS = TICK_SECONDS, 5


@dataclass(frozen=True)
class Plot:
    """The keys go from "one" to "two". Each cause of a crash but the change exits with 1."""

    mode: str  # "rollout" or "cache"
    lifetime: float  # the seconds after which a server exits with any keys
    changed_lifetime: float  # the same for the keys "two"
    changed_exit_code: int
    outage: str  # "before", "across" or "after" the change, or ""
    outage_seconds: int
    outage_lifetime: int
    first_host: str  # "crashes" or "cannot start" for 90 minutes after its turn, or ""
    follow_up: str  # "fix" or "undo" after 20 minutes, or ""

    @property
    def is_bad(self):
        """Whether the change makes a server exit sooner than it would anyway."""
        return self.changed_lifetime < self.lifetime

    @property
    def stays_bad(self):
        return self.is_bad and not self.follow_up

    @property
    def has_unseen_fault(self):
        """Whether servers exit before a fault can show, so that the plot repeats a simpler one."""
        lifetimes = self.changed_lifetime, self.outage_lifetime
        return any(self.lifetime <= each < NEVER for each in lifetimes)

    @property
    def puts(self):
        """The time and the keys of each change."""
        later = CHANGED_AT + 20 * MINUTE
        follow_ups = {"": [], "fix": [(later, "three")], "undo": [(later, "one")]}
        return [(CHANGED_AT, "two"), *follow_ups[self.follow_up]]

    @cached_property
    def right_keys(self):
        """The newest keys that work."""
        return "one" if self.stays_bad else self.puts[-1][1]

    @property
    def outage_span(self):
        offsets = {"before": -MINUTE - self.outage_seconds, "across": -2 * MINUTE}
        offsets |= {"after": 2 * MINUTE, "": 0}
        start = CHANGED_AT + offsets[self.outage]
        return start, start + self.outage_seconds

    @property
    def host_fault_span(self):
        return (CHANGED_AT + 20, CHANGED_AT + 90 * MINUTE) if self.first_host else (0, 0)

    @property
    def begins_at(self):
        """Early enough for the servers to show their habits."""
        return self.outage_span[0] - (70 if self.lifetime > 10 * MINUTE else 10) * MINUTE

    @cached_property
    def calm_at(self):
        """The time of the last change, or the end of the last outside fault."""
        return max(self.outage_span[1], self.host_fault_span[1], self.puts[-1][0])

    def exit_of(self, keys, now, *, is_first_host=False):
        """Return when a server that starts now exits, and with which code."""
        exits = [(now + self.lifetime, 1)]
        if keys == "two":
            exits.append((now + self.changed_lifetime, self.changed_exit_code))
        start, end = self.outage_span
        if self.outage and (at := max(now, start) + self.outage_lifetime) <= end:
            exits.append((at, 1))
        start, end = self.host_fault_span
        at = max(now, start) + (MINUTE if self.first_host == "crashes" else 0)
        if is_first_host and at < end:
            exits.append((at, 1))
        return min(exits, key=lambda each: each[0])


def all_plots():
    lifetimes = NEVER, 20, 200, 1800
    changes = [(NEVER, 1), *product((2, 30, 240), (1, 2))]
    outages = [("", 0, 0), *product(("before", "across", "after"), (5 * MINUTE, HOUR), (2, 30, 90))]
    fleets = [*product(["rollout"], ("", "crashes", "cannot start")), ("cache", "")]
    plots = (
        Plot(mode, lifetime, *change, *outage, first_host, follow_up)
        for (mode, first_host), lifetime, change, outage, follow_up in product(
            fleets, lifetimes, changes, outages, ("", "fix", "undo")
        )
    )
    return [each for each in plots if not each.has_unseen_fault]


class Score:
    """Measures what the promises are about, which ``agent/delivery/probation.py`` states."""

    def __init__(self, plot, hosts):
        self.plot, self.hosts = plot, hosts
        self.right_seconds = [0, 0]  # in the first and the second two hours of calm
        self.has_change_crashed = False
        self.restarts_after_crash = 0

    def record_run(self, keys, start, end):
        if keys == self.plot.right_keys:
            for half in 0, 1:
                since = self.plot.calm_at + half * 2 * HOUR
                self.right_seconds[half] += max(0, min(end, since + 2 * HOUR) - max(start, since))

    def broken_promise(self):
        early, late = (2 * HOUR - each / self.hosts for each in self.right_seconds)
        # A server that exits regularly also needs a moment for each start.
        if (share := late / (2 * HOUR)) > (0.05 if self.plot.stays_bad else 0.005):
            return f"1: hours later, servers lack the right keys for {share:.0%} of the time"
        if (minutes := (early + late) / MINUTE) > 45:
            return f"2: a host lacks the right keys for {minutes:.0f} minutes"
        if self.restarts_after_crash > 4:
            return f"3: {self.restarts_after_crash} servers got the change after its first crash"
        return None


class Fleet(Story):
    """The hosts of a rollout, whose servers exit as the plot says."""

    def __init__(self, plot, has_job):
        self.plot, self.score, self.exits = plot, Score(plot, hosts=4), {}
        self.has_job = has_job
        super().__init__()

    def add(self, **traits):
        self.now, is_first = self.plot.begins_at, not self.machines
        host = super().add(**traits)
        host._load = partial(self._start_server, host, is_first_host=is_first)
        return host

    def _start_server(self, host, keys, *, is_first_host):
        replaces_good_server = (self._served_by(host), keys) == ("one", "two")
        if replaces_good_server and self.score.has_change_crashed:
            self.score.restarts_after_crash += 1
        self.exits[host] = at, _ = self.plot.exit_of(keys, self.now, is_first_host=is_first_host)
        host.unusable = [keys] if at - self.now < TRIAL_SECONDS else []
        Machine._load(host, keys)

    def _advance(self, host):
        if self.has_job and host is self.first and self.now % MINUTE == MINUTE / 2:
            self.put(str(self.now), key="job.ticks")
        keys = self._served_by(host)
        if keys != "-" and self.now >= self.exits[host][0]:
            self.score.has_change_crashed |= keys == "two" and self.plot.is_bad
            host.crash(f"exited with {self.exits[host][1]}")
        super()._advance(host)
        self.score.record_run(self._served_by(host), self.now, self.now + TICK_SECONDS)


def _play_rollout(plot, has_job):
    with contextlib.closing(Fleet(plot, has_job)) as fleet:
        for at, keys in plot.puts:
            fleet.wait(at - fleet.now)
            fleet.put(keys)
        fleet.wait(plot.calm_at + 4 * HOUR - fleet.now)
        # If good keys fail a host's turn, the rollout reports that, and waits for ``--retry``.
        failed_turns = (each for each in fleet.attempts.values() if each.error and not each.until)
        awaits_operator = any(each.content == plot.right_keys for each in failed_turns)
        return None if awaits_operator else fleet.score.broken_promise()


class CachingHost:
    """Each crash ends ``exec``, and the next one opens the cache again, which is in memory."""

    def __init__(self, plot):
        self.plot, self.score, self.now = plot, Score(plot, hosts=1), plot.begins_at
        self.running = self.stored = None

    def time(self):
        return self.now

    def read(self):
        if self.stored is None:
            raise FileNotFoundError
        return self.stored

    def write(self, values, **fields):
        self.stored = values, fields

    def play(self):
        render = partial(variables_of, allowed=(), command=())
        open_cache = partial(fallback.Cache, "cache", [b"app/"], render, print)
        cache, end = open_cache(), self.plot.calm_at + 4 * HOUR
        while self.now < end:
            cache.refresh()
            if self.running and self.now >= self.exits_at:
                is_new = cache.probation.new == {"V": self.running}
                uptime = self.now - self.started_at
                cache.record_crash(f"exited with {self.exit_code}", uptime, is_new=is_new)
                self.now += RESTART_SECONDS
                self._end_run()
                cache = open_cache()
            else:
                self.now = min(self._deliver(cache), end)
        self._end_run()
        return self.score.broken_promise()

    def _deliver(self, cache):
        """Start the server that ``exec`` would start, and return the time of the next event."""
        newest = ["one", *(keys for at, keys in self.plot.puts if at <= self.now)][-1]
        variables = {"V": newest.encode()}
        is_held = cache.withholds(variables)
        if not self.running or (self.running != newest and not is_held):
            self._end_run()
            if not is_held:
                cache.note_start(variables)
                cache.save(variables)
            self.running, self.started_at = cache.variables["V"].decode(), self.now
            self.exits_at, self.exit_code = self.plot.exit_of(self.running, self.now)
        changes = (at for at, _ in self.plot.puts if at > self.now)
        return min(self.exits_at, cache.probation.end if is_held else NEVER, *changes)

    def _end_run(self):
        if self.running:
            self.score.record_run(self.running, self.started_at, self.now)
        self.running = None


def broken_promise(plot, *, has_job=False):
    """Play a plot, and describe the first promise that it breaks, or return None.

    A job's record is below the prefix, and changes each minute. A cache never sees it.
    """
    if plot.mode == "rollout":
        return _play_rollout(plot, has_job)
    host = CachingHost(plot)
    fakes = {"CacheFile": lambda *_: host, "time": host, "random": random.Random(1)}
    with mock.patch.multiple(fallback, **fakes):
        return host.play()
