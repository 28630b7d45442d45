"""Compares a rollout's verdict with what has really happened on its hosts.

The hosts of 0.12.0 write the same records, so they need no story of their own.
"""

import contextlib

import pytest

from anchor.conventions.rollout_causes import MAX_WRITES
from tests.agent.delivery.rollout.episodes import Episode
from tests.agent.delivery.rollout.simulation import World, is_bad
from tests.agent.delivery.rollout.views import PROBLEMS, History, Views
from tests.support.api.stores import running_store
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.scale import scaled


class HangingWorld(World):
    """A host that hangs takes no step."""

    hung = None

    @property
    def running(self):
        return [each for each in super().running if each is not self.hung]


class Story(Episode):
    """Random events, with a look at the views after every few steps of the hosts."""

    def __init__(self, world, views):
        super().__init__(world)
        self.views, self.is_healthy = views, False

    def hang(self):
        """The host's session expires, and later the host continues where it was."""
        if self.world.running:
            self.world.hung = machine = self.choice(self.world.running)
            self.watch(3)
            machine.process.expire()
            self.watch(3)
            self.world.hung = None

    def sicken(self):
        self.choice([*self.world.machines.values()]).is_unhealthy = True

    def watch(self, times):
        """Return the verdicts, after checking that each "ok" and each cause is true."""
        verdicts = []
        for _ in range(times):
            self.world.run(7)
            verdicts.append(verdict := self.views.verdict())
            if "ok" in verdict:
                contents = {self.world.machines[each].confirmed for each in self.world.statuses}
                assert contents == {self.value}, "a false ok"
            if "failed" in verdict:
                self.check_cause()
            assert not (self.is_healthy and verdict & PROBLEMS), f"a false alarm: {verdict}"
        return verdicts

    def check_cause(self):
        """The write of the value that a host has rejected must be listed."""
        snapshot, history = self.views.snapshot, self.world.history
        failure = snapshot.failures.get(snapshot.obstacle.attempt)
        if failure and failure.error == "the content is bad" and failure.good >= self.world.oldest:
            cause = snapshot.cause_of(snapshot.obstacle, History(self.world))
            assert cause, "a bad value is not blamed"
            written = [
                history[revision][b"v"].decode()
                for (revision,) in cause.writes
                if history[revision][b"v"] != history[revision - 1][b"v"]
            ]
            is_listed = failure.content in written or len(cause.writes) == MAX_WRITES
            assert is_listed, "the bad write is not listed"
            since_good = History(self.world).writes(failure.good, failure.version)
            assert [*cause.writes] == since_good[-MAX_WRITES:], "a write is not listed"

    def play(self, events):
        for _ in range(8):
            self.choice(events)()
            self.watch(self.choice([0, 2, 6, 20]))
            self.backups.append(self.world.backup())
        for each in self.world.machines.values():
            each.is_partitioned = False
        self.join()
        self.world.settle()

    def check_healthy_deploys(self):
        self.values, self.is_healthy = ["good"], True
        self.play([self.change, self.change, self.write_unused_key, self.join, self.stop])
        assert self.watch(1) == [{"ok"}]
        self.is_healthy = False  # A restored attempt looks like a death, until its host responds.
        self.world.restore(self.choice(self.backups))
        processes = {each.process.process for each in self.world.running}
        if any(each.process not in processes for each in self.world.attempts.values()):
            self.world.retry()  # No process knows how that attempt has ended.
        self.world.settle()
        assert self.watch(1) == [{"ok"}], "a restore leaves a false alarm"

    def check_faults(self):
        faults = [self.revert, self.restore, self.stop, self.crash, self.partition, self.hang]
        faults += [self.break_host, self.crash_server, self.sicken]
        events = [self.change, self.change, self.write_unused_key, self.join]
        self.play(events + self.world.random.sample(faults, 2))
        is_behind = any(each.confirmed != self.value for each in self.world.running)
        if is_behind or is_bad(self.value):
            assert all(each & PROBLEMS for each in self.watch(30)), "a problem is hidden"
        if is_bad(self.value) and "failed" in self.views.verdict():
            self.check_failure_stays()
        self.repair()
        assert self.watch(1) == [{"ok"}], "a problem outlasts its repair"

    def check_failure_stays(self):
        """Only a host can tell that a key is unrelated, so one has to run if a key has changed."""
        world, snapshot = self.world, self.views.snapshot
        failure = snapshot.failures.get(snapshot.obstacle.attempt)
        if failure and failure.prefixes == world.keys().digests and failure.changed:
            stopped = world.running
            for each in stopped:
                each.stop()
            assert "failed" in self.views.verdict(), "a stop of the hosts hides a failure"
            for each in stopped:
                each.start()
        self.write_unused_key()
        world.settle()
        assert self.views.verdict() & PROBLEMS, "an unrelated key hides a failure"

    def repair(self):
        world = self.world
        for each in world.machines.values():
            each.is_unhealthy = False
        world.settle()
        while pauses := [each.until for each in world.attempts.values() if each.is_pause]:
            world.now = max(pauses)
            world.settle()
        self.recover()


def simulate(seed):
    world = HangingWorld(seed, parallel=1 + seed % 3 // 2)
    with running_store() as store, contextlib.closing(world):
        for _ in range(3):
            world.add(is_exec=seed % 2 == 1)
        world.settle()
        views = Views(world, store)
        Story(world, views).check_healthy_deploys()
        for _ in range(2):
            Story(world, views).check_faults()


@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + scaled(6)))
def test_the_verdict_follows_the_truth(seed):
    simulate(seed)
