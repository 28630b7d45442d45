"""Generates stories of a job from a seed, and checks the record against what really happened."""

from __future__ import annotations

from contextlib import closing

from anchor.conventions.jobs import OK, PROBLEMS
from tests.client.ticks.simulation import FAILURE, SUCCESS, World

PERIODS = (20, 60, 180, 420, 900)
FAULTS = ("failure", "exception", "stuck lock", "death", "hang", "death and restore")


def run_lengths(rng):
    longest = rng.choice((1, 40, 1500))
    return lambda: longest * rng.random()


def check_no_time_runs_twice(seed):
    with closing(World(seed, loss=0.05)) as world:
        rng, backups = world.rng, []
        # Only the clocks replace a deleted record, and 0.12.0 repeats a time after a deletion.
        has_deletions = seed % 3 == 2
        skews, share_of_old = ((0,), 0) if has_deletions else ((0, 0, 0, 3, -3, -500), 0.2)

        def start():
            world.start(
                rng.choice(PERIODS), grace=rng.choice((300, 3600)), run_seconds=run_lengths(rng),
                skew=rng.choice(skews), is_old=rng.random() < share_of_old,
                is_cron=rng.random() < 0.7,
            )  # fmt: skip

        start()
        for _ in range(12):
            backups.append(world.backup())
            world.advance(400 * rng.random())
            if rng.random() < 0.4:
                world.restore(rng.choice(backups[-3:]))
            hosts = [host for host in world.hosts if not host.is_stopped]
            if has_deletions and rng.random() < 0.4:
                world.delete()
                world.advance(60 * rng.random())
            if len(hosts) > rng.choice((0, 2)):
                host = rng.choice(hosts)
                rng.choice((host.stop, host.kill))()
            start()
        assert max(world.runs.values()) == 1, f"seed {seed}"
        assert not world.has_erased_claim, f"seed {seed}"
        assert not world.has_false_success, f"seed {seed}"


def check_a_healthy_job_never_warns(seed):
    with closing(World(seed, loss=0.02)) as world:
        rng = world.rng
        period, backups, interrupted = rng.choice(PERIODS), [], None

        def lacks_success(since):
            """A second interruption in a row would be a real problem."""
            return since is not None and SUCCESS not in {e.result for e in world.history[since:]}

        options = {"has_lock": rng.random() < 0.5, "is_cron": rng.random() < 0.8}
        options |= {"run_seconds": run_lengths(rng), "grace": rng.choice((60, 300))}
        hosts = [world.start(period, **options) for _ in range(rng.randint(1, 3))]
        if rng.random() < 0.3:
            world.start(period, is_old=True)
        for _ in range(8):
            states = world.states(700 * rng.random())
            assert states.isdisjoint(PROBLEMS), f"seed {seed}: {states}"
            event = rng.choice(("replace", "stop", "schedule", "restore"))
            if event == "schedule":
                period = rng.choice(PERIODS)
            if event in {"replace", "schedule"}:
                hosts.append(world.start(period, **options))
            may_stop = len(hosts) > 1 and not (hosts[0].has_claim and lacks_success(interrupted))
            if event in {"replace", "schedule", "stop"} and may_stop:
                interrupted = len(world.history) if hosts[0].has_claim else interrupted
                hosts.pop(0).stop()
            backups.append(world.backup())
            if event == "restore":
                world.advance(20)  # A cron that stops during an outage cannot record that.
                world.restore(rng.choice(backups))
        assert world.runs, f"seed {seed}"


class Story:
    """A job that is healthy, then has a fault, and is then repaired."""

    def __init__(self, world, seed):
        self.world, self.rng, self.seed = world, world.rng, seed
        rng = self.rng
        self.fault, self.period = FAULTS[seed % len(FAULTS)], rng.choice(PERIODS)
        self.longest = rng.choice((1, 40, 2.5 * self.period))
        self.grace = rng.choice((60, 300))
        is_cron = self.fault in {"stuck lock", "hang"} or (
            self.fault != "exception" and rng.random() < 0.5
        )
        self.options = {
            "is_cron": is_cron, "has_with": rng.random() < 0.5, "grace": self.grace,
            "has_lock": self.fault == "stuck lock" or rng.random() < 0.5,
            "run_seconds": lambda: self.longest * rng.uniform(0.3, 1),
        }  # fmt: skip
        self.hosts, self.longest_period, self.edited_at = [], self.period, 0

    def deploy(self, share_of_old=0.0):
        """Replace all hosts. SIGTERM kills a Python loop, unless the program handles it."""
        for host in self.hosts:
            host.stop() if host.is_cron or self.rng.random() < 0.5 else host.kill()
        self.hosts = [
            self.world.start(self.period, is_old=self.rng.random() < share_of_old, **self.options)
            for _ in range(self.rng.randint(1, 3))
        ]

    def watch(self, seconds, *, is_problem=None):
        """Let time pass, and check each verdict."""
        for _ in range(int(seconds / 10) + 1):
            state = self.world.advance(10)
            context = f"seed {self.seed}, {self.fault}: {self.world.job}"
            assert state != OK or self.has_worked_recently(), f"ok without evidence; {context}"
            if is_problem is not None:
                kind = "a hidden problem" if is_problem else "a false alert"
                assert (state in PROBLEMS) == is_problem, f"{kind}; {context}"

    def has_worked_recently(self):
        """A frequent job's record may lag by a minute, and any write by some retries."""
        now, history = self.world.now, self.world.history
        successes = [each for each in history if each.result == SUCCESS]
        if not successes:
            return False
        end = max(each.end for each in successes)
        newer = (each for each in history if each.start > successes[-1].start and each.end)
        has_ended_badly = any(
            each.end < now - 120 and (each.result == FAILURE or each.start > end + 60)
            for each in newer
        )
        idle_seconds = now - max(end, self.edited_at)  # A new schedule starts a new period.
        return not has_ended_badly and idle_seconds < self.longest_period + self.grace + 120

    def await_success(self, *, is_problem=None):
        """Wait until a run that starts from now on has succeeded, and the record shows that."""
        seen, deadline = len(self.world.history), self.world.now + 20 * self.longest_period + 2000
        while not any(each.result == SUCCESS for each in self.world.history[seen:]):
            assert self.world.now < deadline, f"no run; seed {self.seed}"
            self.watch(0, is_problem=is_problem)
        self.watch(30, is_problem=is_problem)

    def stay_healthy(self):
        world, rng = self.world, self.rng
        self.deploy()
        for _ in range(3):
            self.await_success(is_problem=False)
            backup = world.backup()
            self.watch(self.period * rng.random(), is_problem=False)
            event = rng.choice(("deploy", "old hosts", "schedule", "restore", "delete"))
            if event == "restore":
                world.restore(backup)
            elif event == "delete":
                world.delete()
                self.await_success()  # A time that is due just then is really missed.
            elif event == "schedule":
                self.period, self.edited_at = rng.choice(PERIODS), world.now
                self.longest_period = max(self.period, self.longest_period)
                self.deploy()
            else:
                self.deploy(0.5 if event == "old hosts" and self.options["is_cron"] else 0)
        self.await_success(is_problem=False)

    def have_a_fault(self):
        world, fault = self.world, self.fault
        self.deploy()
        self.await_success(is_problem=False)
        # The manual's limits, after the runs in progress and those of the fault have ended.
        seconds = 3 * self.longest + 2 * self.period + max(self.grace + 60, 480)
        for host in self.hosts:
            if fault.startswith("death"):
                host.kill()
            elif fault != "stuck lock":
                host.exit_code = None if fault == "exception" else 1
            if fault == "hang":  # until its time limit
                host.run_seconds = lambda: 300
        if fault == "stuck lock":
            world.lock_holder = object()
        elif fault == "death and restore":
            world.restore(world.backup())
            seconds = 3700
        self.watch(seconds)
        self.watch(2 * self.period + 200, is_problem=True)

    def recover(self):
        self.world.lock_holder = None
        self.deploy()
        self.await_success()
        self.watch(180)  # Until then, a run of the fault may still seem to be in progress.
        self.await_success()
        self.watch(self.period, is_problem=False)


def check_the_verdict_is_true(seed):
    with closing(World(seed, loss=0.01)) as world:
        story = Story(world, seed)
        story.stay_healthy()
        story.have_a_fault()
        story.recover()
        assert not world.has_false_success, f"seed {seed}"


CHECKS = [check_no_time_runs_twice, check_a_healthy_job_never_warns, check_the_verdict_is_true]
