"""Generates changes and faults for a simulated fleet, and checks the guarantees of a rollout."""

from anchor.conventions.rollouts import DIED, host_states, state_of
from tests.agent.delivery.rollout.simulation import is_bad


class Episode:
    """Random events, from a fleet that is current until it is current again."""

    def __init__(self, world):
        self.world, self.choice = world, world.random.choice
        self.values = self.choice([["good"], ["bad"], ["bad", "fatal", "invalid"], ["good", "bad"]])
        self.backups = [world.backup()]
        self.allowed = world.parallel  # the number of hosts that bad values may reach
        self.has_history = True
        world.reached.clear()

    def change(self):
        kind = self.choice(self.values)
        if kind == "good":  # The next bad value is another change.
            self.allowed += self.world.parallel
        self.world.put(kind if kind == "invalid" else kind + next(self.world.ids))

    def write_unused_key(self):
        self.world.put(next(self.world.ids), key="unused")

    def revert(self):
        self.allowed += self.world.parallel
        self.world.history.append(self.choice(self.backups)[0])

    def restore(self):
        self.allowed += 2 * self.world.parallel  # It ends the running turns too.
        self.has_history = False
        self.world.restore(self.choice(self.backups))

    def compact(self):
        self.has_history = False
        self.world.compact()

    def join(self):
        stopped = [each for each in self.world.machines.values() if not each.process]
        if stopped:
            self.choice(stopped).start()
        elif len(self.world.machines) < 6:
            self.world.add(is_exec=self.choice([False, True]))

    def _lose(self, how):
        """A host that has tried a bad value and is gone has to be replaced by another."""
        if self.world.running:
            machine = self.choice(self.world.running)
            is_trying = any(each.host == machine.name for each in self.world.attempts.values())
            how(machine)
            if is_trying or machine.name in self.world.reached:
                self.allowed += self.world.parallel

    def stop(self):
        self._lose(lambda machine: machine.stop())

    def crash(self):
        self._lose(lambda machine: machine.kill())

    def crash_server(self):
        self._lose(lambda machine: machine.crash() if machine.is_exec else machine.kill())
        self.allowed += 1  # A host that has failed tries the next version.

    def partition(self):
        def cut_off(machine):
            machine.is_partitioned = True
            machine.process.expire()

        self._lose(cut_off)

    def break_host(self):
        machine = self.choice([*self.world.machines.values()])
        setattr(machine, self.choice(["is_broken", "fails_check"]), True)
        if machine.fails_check and machine.name in self.world.reached:  # It can try nothing more.
            self.allowed += self.world.parallel

    def run(self):
        faults = [self.revert, self.restore, self.compact, self.stop, self.crash, self.partition]
        faults = self.world.random.sample([*faults, self.break_host, self.crash_server], 2)
        for _ in range(8):
            self.choice([self.change, self.change, self.write_unused_key, self.join, *faults])()
            for _ in range(self.choice([0, 1, 3, 10])):
                self.world.run(15)
                self.check_report()
            self.backups.append(self.world.backup())
        for each in self.world.machines.values():
            each.is_partitioned = False
        self.join()
        self.world.settle()
        while pauses := [each.until for each in self.world.attempts.values() if each.is_pause]:
            self.world.now = max(pauses)
            self.world.settle()
        assert len(self.world.reached) <= self.allowed, "a bad change reached too many hosts"
        self.check_progress()
        self.recover()

    @property
    def value(self):
        return self.world.history[-1][b"v"].decode()

    def report(self):
        world = self.world
        return host_states([*world.statuses.values()], world.read_attempts(), world.keys().digests)

    def check_report(self):
        if is_bad(self.value) or self.value == "invalid":
            assert all(each.state != "current" for each in self.report()), "a false success"

    def check_progress(self):
        world, report = self.world, self.report()
        well = [each for each in world.running if not (each.is_broken or each.fails_check)]
        assert not self.has_history or all(each.has_content for each in well), "a host is down"
        for status in report:
            if status.state == "current":
                assert world.machines[status.host].confirmed == self.value, "a false success"
        if all(each.confirmed == self.value for each in well):
            return
        world.run_until(lambda: state_of(self.report()) == "failed")  # A host may be retrying.
        if not is_bad(self.value) and self.value != "invalid":
            causes = [world.machines[each.host] not in well or DIED in each.error
                      or "crashed" in each.error
                      for each in self.report() if each.is_obstacle]  # fmt: skip
            assert any(causes), "a good change is blocked, but by no broken or dead host"

    def recover(self):
        for each in self.world.machines.values():
            each.is_broken = each.fails_check = False
        self.world.put(f"good{next(self.world.ids)}")
        self.world.settle()
        if any(each.is_broken for each in self.world.running):  # by an attempt that had begun
            self.recover()
        assert set(self.world.contents()) == {self.value}
        assert state_of(self.report()) == "current"
