"""One run: trouble as planned, then everything is healed, and the cluster has to be well again."""

from __future__ import annotations

import re
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from anchor.node.consistency import Consistency
from anchor.raft import Room
from tests.linearizability import Kind, Operation, Outcome
from tests.linearizability.checker import check
from tests.linearizability.revisions import check_revisions
from tests.raft.invariants import Violation, require
from tests.simulation.agenda import Passing
from tests.simulation.checkers import Leases
from tests.simulation.clients import REQUEST_TIMEOUT_MS, Client
from tests.simulation.cluster import Cluster, chance
from tests.simulation.ending import Tenant
from tests.simulation.faults import ANY, IT
from tests.simulation.lessees import Lessee
from tests.simulation.locking import Guarded, Locker
from tests.simulation.moments import Moment
from tests.simulation.network import CALM, CLOSE_MS
from tests.simulation.node import options
from tests.simulation.operators import upgrade
from tests.simulation.strangers import Stranger
from tests.simulation.watching import Watcher

if TYPE_CHECKING:
    from collections import Counter
    from collections.abc import Iterator

    from tests import linearizability
    from tests.simulation.faults import Fault
    from tests.simulation.node import Node
    from tests.simulation.plan import Plan

CONVERGENCE_MS = 20_000.0  # ten election timeouts at their longest
LOOK_MS = 50.0
LATE_END_MS = 5000.0  # a second of the clock, and an election


class SimulationFailed(AssertionError):  # noqa: N818 - what it is
    """A run broke a promise. The message says which one, and when.

    Failures of the same kind deny the same ``claim``.
    """

    def __init__(self, message: str, claim: str) -> None:
        super().__init__(message)
        self.claim = claim


class Simulation:
    """One world. ``run`` raises SimulationFailed; then everything is as it was at that moment."""

    def __init__(self, plan: Plan) -> None:
        self.plan = plan
        self.cluster = Cluster(
            plan.seed,
            plan.voters,
            plan.spares,
            options(plan.election_ticks),
            plan.protocol_version,
            is_on_one_machine=plan.is_on_one_machine,
        )
        if plan.leases:
            self.cluster.checkers.append(Leases(self.cluster.nodes))
        self.cluster.network.weather.usual = plan.weather
        self.cluster.network.distance_ms = plan.distance_ms
        clocks = chance(plan.seed, "clocks")
        for node in self.cluster.nodes.values():
            node.snapshot_entries, node.sync_ms.usual = plan.snapshot_entries, plan.sync_ms
            node.rate.usual = 1 + clocks.uniform(-plan.drift, plan.drift)
            node.history = node.replica.forgetting.limits = plan.history
        self.clients = [
            Client(
                f"c{number}",
                self.cluster,
                chance(plan.seed, f"client {number}"),
                plan,
                plan.once[number % len(plan.once)],
            )
            for number in range(plan.clients)
        ]
        self.clients += [
            Stranger(f"e{number}", self.cluster, chance(plan.seed, f"stranger {number}"), plan)
            for number in range(plan.strangers)
        ]
        self.watchers = [
            Watcher(self.cluster, chance(plan.seed, f"watcher {number}"), plan)
            for number in range(plan.watchers)
        ]
        self.tenants: list[Tenant] = [
            Tenant(number, self.cluster, chance(plan.seed, f"tenant {number}"), plan)
            for number in range(plan.tenants)
        ]
        self.tenants += [
            Lessee(plan.tenants + number, self.cluster, chance(plan.seed, f"lessee {number}"), plan)
            for number in range(plan.strangers)
        ]
        guarded = Guarded(self.cluster.chronicle, plan)
        self.lockers = [
            Locker(number, self.cluster, chance(plan.seed, f"locker {number}"), plan, guarded)
            for number in range(plan.lockers)
        ]
        self.last_reads: list[Operation] = []
        self.violations: list[linearizability.checker.Violation] = []

    @property
    def seen(self) -> Counter[str]:
        """How often things happened."""
        return self.cluster.trace.seen

    @property
    def history(self) -> list[Operation]:
        """All that clients did."""
        return [each for client in self.clients for each in client.history] + self.last_reads

    def run(self) -> Simulation:
        """Run it all."""
        with self.judged():
            self.cause_trouble()
            self.end()
        return self

    @contextmanager
    def judged(self) -> Iterator[None]:
        """Whatever goes wrong in here is a failure of the run."""
        try:
            yield
        except SimulationFailed:
            raise
        except Exception as error:
            now_ms = self.cluster.agenda.now_ms
            nodes = "\n  ".join(node.status() for node in self.cluster.nodes.values())
            raise SimulationFailed(
                f"seed {self.plan.seed}, after {now_ms:.0f} ms: {type(error).__name__}: {error}\n"
                f"  {nodes}",
                claim_of(error),
            ) from error

    # ----------------------------------------------------------------- trouble

    def cause_trouble(self) -> None:
        """Let the planned faults strike."""
        for fault in self.plan.faults:
            self.cluster.later(fault.at_ms, self.let, fault)
        self.cluster.agenda.run_until(self.plan.trouble_ms)

    def let(self, fault: Fault) -> None:
        """Let a fault strike now, or once the moment has come that it waits for."""
        if fault.moment is Moment.ANY:
            self._strike(fault, None)
        else:
            self.cluster.wait_for(fault.moment, partial(self._strike, fault))

    def _strike(self, fault: Fault, node: Node | None) -> None:
        drawn = chance(self.plan.seed, f"fault {fault.at_ms}")
        if fault.whom == IT:
            fault = replace(fault, whom=node.id if node else ANY)
        self.seen[fault.name] += 1
        fault.strike(self.cluster, drawn)

    def heal(self) -> None:
        """End all faults, whatever they had planned."""
        self.cluster.trace.fault("", "all is healed")
        self.cluster.healed = True
        self.cluster.network.weather = Passing(CALM)
        self.cluster.network.heal()
        for node in self.cluster.nodes.values():
            node.sync_ms.heal()
            node.rate.heal()
            node.start()
            node.wake_up()
            node.do(lambda node=node: node.raft.set_room(Room.PLENTY))
        upgrade(self.cluster)
        for client in self.clients:
            client.stop()
        for watcher in self.watchers:
            watcher.stop()
        for tenant in self.tenants:
            tenant.stop()
        for locker in self.lockers:
            locker.stop()

    # ----------------------------------------------------------------- well again

    def end(self) -> None:
        """Heal everything, and look whether all is as it has to be."""
        self.heal()
        self.converge()
        if self.tenants or self.lockers:
            self.see_the_end_of_keys()
            self.converge()
        for watcher in self.watchers:
            watcher.check()
        self.read_all()
        self.check_history()

    def converge(self) -> None:
        """One leader, all clients answered, the same state everywhere; within bounded time."""
        agenda = self.cluster.agenda
        healed_ms = agenda.now_ms
        while not self._is_well():
            agenda.run_until(agenda.now_ms + LOOK_MS)
            late = agenda.now_ms - healed_ms > CONVERGENCE_MS
            waiting = [client.name for client in self.clients if client.request is not None]
            waiting += [locker.id for locker in self.lockers if not locker.is_done]
            require(not late, "not well in time after all was healed", f"waiting: {waiting}")
        self.seen["ms to converge"] += int(agenda.now_ms - healed_ms)

    def _is_well(self) -> bool:
        leader = self.cluster.leader()
        if leader is None or any(client.request is not None for client in self.clients):
            return False
        if not all(locker.is_done for locker in self.lockers):
            return False
        if self.cluster.without_disk is not None:
            return False
        configuration = leader.raft.configuration
        if configuration.is_joint or leader.raft.commit_index != leader.raft.last_log_index:
            return False
        if not all(watcher.knows_all for watcher in self.watchers):
            return False
        members = [self.cluster.nodes[i] for i in configuration.members]
        return configuration.has_vote(leader.id) and all(
            node.raft.leader_id == leader.id
            and node.replica.machine.digest == leader.replica.machine.digest
            and node.raft.last_log_index == leader.raft.last_log_index
            for node in members
        )

    def see_the_end_of_keys(self) -> None:
        """Whoever held them does so no more: they end soon."""
        agenda = self.cluster.agenda
        began_ms = agenda.now_ms
        ttl_ms = max(self.plan.tenancy_ms, self.plan.lock_ms)
        while left := self.cluster.chronicle.endings.keys():
            agenda.run_until(agenda.now_ms + LOOK_MS)
            is_late = agenda.now_ms - began_ms > 2 * ttl_ms + LATE_END_MS
            require(not is_late, "a key stays for ever", *left)

    def read_all(self) -> None:
        """Read each key through each member: what was acknowledged is there."""
        agenda = self.cluster.agenda
        reads = [
            LastRead(node, key) for node in self.cluster.members() for key in self.plan.key_names
        ]
        began_ms = agenda.now_ms
        while any(read.operation is None for read in reads):
            agenda.run_until(agenda.now_ms + LOOK_MS)
            late = agenda.now_ms - began_ms > REQUEST_TIMEOUT_MS
            require(not late, "a read was not answered", *(read.key for read in reads))
        self.last_reads += [read.operation for read in reads if read.operation is not None]

    def check_history(self) -> None:
        """What clients saw is linearizable."""
        self.violations = check(self.history)
        counted = [operation for operation in self.history if operation.revision != 0]
        chronicle = self.cluster.chronicle
        counted += chronicle.endings.operations()
        together = check_revisions(counted, chronicle.start(), guess=chronicle.values_at)
        if together is not None:
            self.violations.append(together)
        require(not self.violations, "not linearizable", *self.violations)


class LastRead:
    """A linearizable read at the end of a run."""

    def __init__(self, node: Node, key: str) -> None:
        self.node = node
        self.key = key
        self.deadline = (node.clock_ms() + REQUEST_TIMEOUT_MS) / 1000
        self.operation: Operation | None = None
        self._began_ms = node.now_ms
        self._committed_index = node.committed_index
        node.read(Consistency.LINEARIZABLE, self)

    def resolve(self, outcome: object) -> None:
        """Read, or be told why not."""
        require(outcome is None, "a read failed when all was well", self.node.id, outcome)
        self.node.served(self)
        found = self.node.look_up(self.key, self._committed_index)
        self.operation = Operation(
            f"last/{self.node.id}/{self.key}",
            Kind.GET,
            self.key,
            self._began_ms,
            self.node.now_ms + CLOSE_MS,
            Outcome.DONE,
            None if found is None else found.value.decode(),
            None if found is None else found.mod_index,
            revision=self.node.replica.machine.revision,
        )


def claim_of(error: Exception) -> str:
    """What an error denies, without the facts of its run: ``two leaders in term``."""
    if isinstance(error, Violation):
        return re.sub(r" *\d+", "", str(error).partition(":")[0])
    innermost = error.__traceback__
    while innermost is not None and innermost.tb_next is not None:
        innermost = innermost.tb_next
    where = innermost.tb_frame.f_code.co_name if innermost is not None else "nowhere"
    return f"{type(error).__name__} in {where}"
