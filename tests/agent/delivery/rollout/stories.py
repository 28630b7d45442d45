"""Four simulated hosts of ``exec`` in virtual time, on which a test plays a story."""

import math
from typing import NamedTuple

from anchor.agent.delivery.reconciler import MAX_RETRY_SECONDS
from tests.agent.delivery.rollout.simulation import World

MINUTE, HOUR = 60, 3600
TICK_SECONDS = 10  # The time of a turn, as by default. A start without a turn takes no time.
CHECKS_PER_TICK = 5


class Outcome(NamedTuple):
    """What the hosts have gone through in four hours."""

    down: int
    """The minutes without a healthy server, summed over the hosts and rounded up."""
    outdated: int
    """The same for servers that lack the newest keys. If those are bad, that is the aim."""
    restarts: int
    """The starts of a server, whether they succeed or not."""
    end: str
    """The rollout's state after four hours, and each host's keys, or "-" if it does not serve."""


class Story(World):
    """Hosts that run the keys "one", and act in a fixed order in each tick."""

    def __init__(self):
        super().__init__(seed=0)
        self.hosts = [self.add(is_exec=True) for _ in range(4)]
        self.step(*self.hosts)
        self.first = self.hosts[0]  # It gets the first turn.
        self.host_lifetimes = {}  # the seconds after which a host's server crashes with any keys
        self.errors = {}  # by keys, if their crash differs from the usual one
        self.failing_checks = set()  # the keys with which a server fails its check after the trial
        self.down_seconds = self.outdated_seconds = 0
        self.served = set()  # all keys that a server has had
        self._polled = {}  # by host: when it has last acted, and what it could see then

    def put(self, value, key="v"):
        super().put(value, key)
        self.step(*self.hosts)  # This step still has the keys from before.

    def change(self, value, seconds=MINUTE):
        self.put(value)
        self.wait(seconds)

    def start_change(self, value):
        """Return when only the first host has passed its trial, and the second is in its turn."""
        self.put(value)
        while self.first.confirmed != value:
            self.wait(TICK_SECONDS)

    def outage(self, seconds, keys):
        """A database is down. Servers crash, and cannot start with these keys."""
        self.unusable = keys
        for each in self.hosts:
            each.crash()
        self.wait(seconds)
        self.unusable = ()

    def wait(self, seconds):
        newest = self.history[-1][b"v"].decode()
        for _ in range(int(seconds) // TICK_SECONDS):
            self.now += TICK_SECONDS
            for each in self.hosts:
                self._advance(each)
            served = [*map(self._served_by, self.hosts)]
            self.served.update(served)
            self.down_seconds += TICK_SECONDS * served.count("-")
            self.outdated_seconds += TICK_SECONDS * sum(
                each not in {"-", newest} for each in served
            )

    def _advance(self, host):
        lifetime = self.host_lifetimes.get(host) or self.lifetimes.get(host.confirmed, math.inf)
        is_running = host.has_content and not host.is_reload_owed
        if is_running and self.now - host.loaded_at >= lifetime:
            host.crash(self.errors.get(host.confirmed, "crashed"))
        host.is_unhealthy = host.is_broken or host.confirmed in self.failing_checks
        health = host.process.rollout.health
        if health.is_active and host.is_unhealthy != bool(health.error):
            self.step(*[host] * CHECKS_PER_TICK)
        elif self._is_awake(host):
            self.step(host)
        host.process.publish()

    def _is_awake(self, host):
        """A host acts in its turn, when something has changed, and otherwise once a minute."""
        process = host.process
        records = [each for each in self.attempts.values() if each.error]
        view = process, process.error, len(self.history), records, self.statuses.get(host.name)
        polled_at, seen = self._polled.get(host, (0, None))
        is_due = self.now - polled_at >= MAX_RETRY_SECONDS
        is_awake = is_due or view != seen or process.id in self.queue
        if is_awake:
            self._polled[host] = self.now, view
        return is_awake

    def _served_by(self, host):
        is_serving = host.has_content and not (host.is_reload_owed or host.is_unhealthy)
        return host.confirmed if is_serving else "-"

    def finish(self):
        self.wait(4 * HOUR - self.now)
        return Outcome(
            down=math.ceil(self.down_seconds / MINUTE),
            outdated=math.ceil(self.outdated_seconds / MINUTE),
            restarts=sum(each.loads - 1 for each in self.hosts),
            end=f"{self.state()}: {' '.join(map(self._served_by, self.hosts))}",
        )
