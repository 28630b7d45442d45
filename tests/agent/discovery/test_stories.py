"""A service's verdict against what really happened, in generated stories."""

from __future__ import annotations

import math

import pytest

from anchor.conventions.instance_states import HEALTHY, PROBLEMS, STARTING_SECONDS
from tests.agent.discovery.simulation import CANNOT_START, CRASHES, GOOD, HANGS, USAGE, World
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.scale import scaled

DETECTION_SECONDS = 24  # a TTL, and a failover that extends it
ALERT_SECONDS, SCRAPE_SECONDS = 60, 14  # the alert's ``for``, and how often it sees the verdict


class Story:
    """Acts on a world, and collects the points of the promise that a verdict has broken.

    0.12.0 records no failed start, and reports each start as a failure. Unless it ``is_strict``, a
    story therefore gives such a host no release that fails silently, and excuses its starts.
    """

    def __init__(self, world, *, is_strict=False):
        self.world, self.rng, self.hosts, self.is_strict = world, world.rng, world.hosts, is_strict
        self.violations = {}
        self._backups = []
        self._served_at = self._restored_at = self._moved_at = -math.inf
        self._justified_at = 0.0  # when there was last no problem, or a reason for one

    def run(self, actions=10):
        for host in self.hosts:
            host.start(GOOD)
        choices = (
            *(self.deploy,) * 3, self.crash, self.hang, self.lose_power, self.repair, self.repair,
            self.move, self.maintenance, self.retire, self.failover, self.backup, self.restore,
        )  # fmt: skip
        for _ in range(actions):
            self.wait(self.rng.choice((10, 70, 130)))
            self.rng.choice(choices)(self.rng.choice(self.hosts))
        self.wait(100)
        return self.violations

    def wait(self, seconds):
        end = self.world.now + seconds
        while self.world.now < end:
            self.world.step()
            self._check()

    def _check(self):
        now, verdict = self.world.now, self.world.verdict()
        active = [host for host in self.hosts if not host.is_in_maintenance]
        if any(host.is_serving for host in active):
            self._served_at = now
        has_reason = any(host.broken_since <= now or self._is_excused(host) for host in active)
        if has_reason or (verdict not in PROBLEMS and now % SCRAPE_SECONDS == 0):
            self._justified_at = now
        if now < self._restored_at + DETECTION_SECONDS:
            return
        if verdict == HEALTHY and now > self._served_at + DETECTION_SECONDS:
            self.violations.setdefault("ok without evidence", now)
        if verdict not in PROBLEMS and any(now > self._deadline(host) for host in active):
            self.violations.setdefault("a hidden problem", now)
        if now >= self._justified_at + SCRAPE_SECONDS + ALERT_SECONDS:
            self.violations.setdefault("a false alert", now)

    def _is_excused(self, host):
        return host.is_old and not self.is_strict and host.agent and not host.is_serving

    def _deadline(self, host):
        """Until a moved host's old address expires, its new one seems to replace a lost host."""
        start_seconds = STARTING_SECONDS * (host.release == HANGS)
        return max(host.broken_since + start_seconds, self._moved_at) + DETECTION_SECONDS

    def deploy(self, _host):
        """Restart one host after another. A bad release may reach only some."""
        bad = self.rng.choice((GOOD, GOOD, GOOD, CANNOT_START, USAGE, CRASHES, HANGS))
        for host in self.hosts:
            is_silent = host.is_old and not self.is_strict and bad in {CANNOT_START, USAGE}
            is_spared = is_silent or (bad == HANGS and not host.has_check)
            if self._restart(host, GOOD if is_spared or self.rng.random() < 0.3 else bad):
                self.wait(min(host.ready_at - self.world.now, 45))

    def _restart(self, host, release):
        """Add no retired host beside a broken one, which it would replace."""
        is_retired = not host.agent and host.broken_since == math.inf
        if is_retired and any(each.broken_since < math.inf for each in self.hosts):
            return False
        host.stop()
        host.start(release)
        return True

    def crash(self, host):
        if host.agent:
            host.exit(1)

    def hang(self, host):
        if host.is_serving and host.has_check:
            host.hang()

    def lose_power(self, host):
        if host.agent:
            host.lose_power()

    def repair(self, host):
        self._restart(host, GOOD)

    def move(self, host):
        """Replace a host that has served, at a new address."""
        if host.is_serving and not host.is_in_maintenance:
            self.wait(4)
            host.lose_power()
            self._moved_at = self.world.now
            self.wait(self.rng.choice((0, 40)))
            host.address = self.world.new_address()
            host.start(GOOD)
            self.wait(50)

    def maintenance(self, host):
        if host.is_in_maintenance and host.agent:
            self.world.control(host.key).end_maintenance()
            host.is_in_maintenance = False
        elif self.world.states().get(host.key) == HEALTHY:
            self.world.control(host.key).start_maintenance("new disk")
            host.is_in_maintenance = True

    def retire(self, host):
        """Stop a host or all, and forget those that were lost, as the manual says."""
        retired = self.rng.choice(([host], self.hosts))
        for each in retired:
            each.stop()
        self.wait(12)
        kept = {each.key for each in self.hosts if each not in retired}
        for key in self.world.states():
            if key not in kept:
                self.world.control(key).forget()
        for each in retired:
            each.broken_since, each.is_in_maintenance = math.inf, False

    def failover(self, _host):
        self.world.store.leaderless_until = self.world.now + self.rng.uniform(1, 8)
        self.wait(10)

    def backup(self, _host):
        self._backups.append((self._layout(), self.world.store.backup()))

    def restore(self, _host):
        """A backup cannot know later retirements and crashes, so all hosts must be running."""
        usable = [backup for layout, backup in self._backups if layout == self._layout()]
        if usable and all(host.agent for host in self.hosts):
            self.world.store.restore(usable[0])
            self._restored_at = self.world.now
            self.wait(DETECTION_SECONDS)

    def _layout(self):
        return [(host.address, host.is_in_maintenance) for host in self.hosts]


@pytest.mark.parametrize("old_share", [0, 0.5], ids=["upgraded", "mixed"])
def test_the_verdict_follows_the_truth(old_share):
    for seed in range(FIRST_SEED, FIRST_SEED + scaled(15)):
        with World(seed, old_share) as world:
            assert not Story(world).run(), f"seed {seed}"


def test_the_stories_expose_the_rules_of_the_last_release():
    found = set()
    for seed in range(FIRST_SEED, FIRST_SEED + 100):
        with World(seed, old_share=1) as world:
            found |= Story(world, is_strict=True).run().keys()
        if found >= {"a hidden problem", "a false alert"}:
            return
    pytest.fail(f"the stories have found only {found}")
