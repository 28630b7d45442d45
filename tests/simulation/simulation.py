"""One run: inject the planned faults, heal them, and check that the cluster recovers."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from functools import partial

from anchor.node.consistency import Consistency
from anchor.raft import FreeSpace
from tests.simulation.checkers import LeaseSafety
from tests.simulation.faults.admin import install_this_release, raise_protocol
from tests.simulation.faults.basic import ANY, TRIGGERING, Fault
from tests.simulation.faults.triggers import Trigger
from tests.simulation.plan import Plan
from tests.simulation.witness_recovery import check_failover, check_independence, restore_redundancy
from tests.simulation.workloads.etcd_client import EtcdClient
from tests.simulation.workloads.kv_client import REQUEST_TIMEOUT_MS, Client
from tests.simulation.workloads.leases import LeaseHolder
from tests.simulation.workloads.locks import FencedResource, LockClient
from tests.simulation.workloads.ticks import TickClient
from tests.simulation.workloads.ttl import TtlHolder
from tests.simulation.workloads.watches import Watcher
from tests.simulation.world.cluster import Cluster, make_rng
from tests.simulation.world.network import LOCAL_LATENCY_MS, RELIABLE
from tests.simulation.world.node import Node, raft_options
from tests.simulation.world.scheduler import Overridable
from tests.support import linearizability
from tests.support.fsm.purging import purging_all_sessions
from tests.support.fsm.separation import separating
from tests.support.linearizability import Kind, Operation, Outcome
from tests.support.linearizability.checker import check
from tests.support.linearizability.revisions import check_revisions
from tests.support.raft.invariants import Violation, require

CONVERGENCE_MS = 20_000.0  # ten maximum election timeouts
POLL_MS = 50.0
LARGE_VALUE_BYTES = 5  # a client's values have this size from its tenth on
WALL_OFFSETS_SECONDS = (0, 0, 0.5, 3, 3600, 1e9)
EXPIRY_SLACK_MS = 5000.0  # allowed expiry delay: one second of clock granularity plus an election


class SimulationFailed(AssertionError):  # noqa: N818 - named after the outcome
    """A run violated an invariant. Failures of the same kind have the same ``claim``."""

    def __init__(self, message: str, claim: str) -> None:
        super().__init__(message)
        self.claim = claim


def schedule_false_reports(cluster: Cluster, plan: Plan) -> None:
    """Act as a failure detector that lies at random, often on several nodes at once."""
    rng = make_rng(plan.seed, "false reports")

    def report(node: Node) -> None:
        node.do(lambda: node.raft.set_leader_reachable(rng.random() < 0.2))

    for _ in range(plan.false_reports):
        at_ms = rng.uniform(0, plan.fault_phase_ms)
        for node in cluster.nodes.values():
            if rng.random() < 0.6:
                cluster.agenda.after(at_ms + rng.uniform(0, 5), report, node)


class Simulation:
    """One run. If ``run`` raises SimulationFailed, the state at the failure is preserved."""

    def __init__(self, plan: Plan) -> None:
        self.plan = plan
        self.cluster = Cluster(
            plan.seed,
            plan.voters,
            plan.spares,
            replace(
                raft_options(plan.election_ticks), lease_idle_timeouts=plan.lease_idle_timeouts
            ),
            plan.protocol_version,
            has_witness=plan.witness is not None and plan.starts_with_witness,
        )
        if plan.witness is not None:
            self.cluster.witness.conditions.default = plan.witness
        if plan.lease_read_ratio:
            self.cluster.checkers.append(LeaseSafety(self.cluster.nodes))
        self.cluster.network.conditions.default = plan.network
        self.cluster.network.distance_ms = plan.distance_ms
        clocks = make_rng(plan.seed, "clocks")
        for node in self.cluster.nodes.values():
            node.snapshot_entries, node.sync_ms.default = plan.snapshot_entries, plan.sync_ms
            node.rate.default = 1 + clocks.uniform(-plan.drift, plan.drift)
            node.history = node.replica.auto_compactor.limits = plan.history
        for _ in range(plan.wall_clock_jumps):
            node = clocks.choice(list(self.cluster.nodes.values()))
            offset = clocks.choice(WALL_OFFSETS_SECONDS) * clocks.uniform(-1, 1)
            at_ms = clocks.uniform(0, plan.fault_phase_ms)
            self.cluster.agenda.after(at_ms, setattr, node, "wall_offset_seconds", offset)
        schedule_false_reports(self.cluster, plan)
        self.clients = [
            Client(
                f"c{number}",
                self.cluster,
                make_rng(plan.seed, f"client {number}"),
                plan,
                plan.deduplication[number % len(plan.deduplication)],
            )
            for number in range(plan.clients)
        ]
        self.clients += [
            EtcdClient(f"e{number}", self.cluster, make_rng(plan.seed, f"stranger {number}"), plan)
            for number in range(plan.etcd_clients)
        ]
        self.watchers = [
            Watcher(self.cluster, make_rng(plan.seed, f"watcher {number}"), plan)
            for number in range(plan.watchers)
        ]
        self.ttl_holders: list[TtlHolder] = [
            TtlHolder(number, self.cluster, make_rng(plan.seed, f"tenant {number}"), plan)
            for number in range(plan.ttl_holders)
        ]
        self.ttl_holders += [
            LeaseHolder(
                plan.ttl_holders + number,
                self.cluster,
                make_rng(plan.seed, f"lessee {number}"),
                plan,
            )
            for number in range(plan.etcd_clients)
        ]
        resource = FencedResource(self.cluster.reference, plan)
        self.lock_clients = [
            LockClient(
                number, self.cluster, make_rng(plan.seed, f"locker {number}"), plan, resource
            )
            for number in range(plan.lock_clients)
        ]
        winners: dict[object, str] = {}
        self.tick_clients = [
            TickClient(number, self.cluster, make_rng(plan.seed, f"ticker {number}"), winners)
            for number in range(plan.tick_clients)
        ]
        self.final_reads: list[Operation] = []
        self.violations: list[linearizability.checker.Violation] = []

    @property
    def counts(self) -> Counter[str]:
        """Event counts by name."""
        return self.cluster.trace.counts

    @property
    def history(self) -> list[Operation]:
        """The operations of all clients."""
        return [each for client in self.clients for each in client.history] + self.final_reads

    def run(self) -> Simulation:
        """Run the fault phase and the final checks."""
        purging = purging_all_sessions() if self.plan.purges_sessions else nullcontext()
        with self.reporting_failures(), purging, separating(LARGE_VALUE_BYTES):
            self.run_fault_phase()
            self.finish()
        return self

    @contextmanager
    def reporting_failures(self) -> Iterator[None]:
        """Convert any exception in the block into SimulationFailed."""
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

    # ----------------------------------------------------------------- faults

    def run_fault_phase(self) -> None:
        """Run the fault phase."""
        for fault in self.plan.faults:
            self.cluster.later(fault.at_ms, self.inject, fault)
        self.cluster.agenda.run_until(self.plan.fault_phase_ms)

    def inject(self, fault: Fault) -> None:
        """Inject a fault now, or when its trigger fires."""
        if fault.trigger is Trigger.ANY:
            self._inject_now(fault, None)
        else:
            self.cluster.wait_for(fault.trigger, partial(self._inject_now, fault))

    def _inject_now(self, fault: Fault, node: Node | None) -> None:
        rng = make_rng(self.plan.seed, f"fault {fault.at_ms}")
        if fault.target == TRIGGERING:
            fault = replace(fault, target=node.id if node else ANY)
        self.counts[fault.name] += 1
        fault.inject(self.cluster, rng)

    def heal(self) -> None:
        """End all faults immediately and stop the workloads."""
        self.cluster.trace.fault("", "all faults healed")
        self.cluster.healed = True
        self.cluster.network.conditions = Overridable(RELIABLE)
        self.cluster.network.heal()
        self.cluster.witness.heal()
        for node in self.cluster.nodes.values():
            node.sync_ms.reset()
            node.rate.reset()
            install_this_release(self.cluster, node)
            node.start()
            node.resume_all()
            node.do(lambda node=node: node.raft.set_free_space(FreeSpace.PLENTY))
        raise_protocol(self.cluster)
        for client in self.clients:
            client.stop()
        for watcher in self.watchers:
            watcher.stop()
        for holder in self.ttl_holders:
            holder.stop()
        for lock_client in self.lock_clients:
            lock_client.stop()
        for tick_client in self.tick_clients:
            tick_client.stop()

    # ----------------------------------------------------------------- recovery

    def finish(self) -> None:
        """Heal all faults and run the final checks."""
        self.heal()
        self.converge()
        if self.ttl_holders or self.lock_clients:
            self.wait_for_expiry()
            self.converge()
        if self.plan.witness is not None:
            self.check_witness()
        for watcher in self.watchers:
            watcher.check()
        self.read_all()
        self.check_history()
        self.counts["early commit"] = self.cluster.committed.early_commits

    def check_witness(self) -> None:
        """Check that full redundancy returns, and that the witness is then not needed."""
        restore_redundancy(self.cluster)
        if self.plan.ends_with_failover:
            self.converge()
            check_failover(self.cluster, make_rng(self.plan.seed, "last failure"))
            restore_redundancy(self.cluster)
        self.converge()
        check_independence(self.cluster)
        self.converge()

    def converge(self) -> None:
        """Wait a bounded time for one leader, no pending requests, and identical states."""
        agenda = self.cluster.agenda
        healed_ms = agenda.now_ms
        while not self._has_converged():
            agenda.run_until(agenda.now_ms + POLL_MS)
            late = agenda.now_ms - healed_ms > CONVERGENCE_MS
            waiting = [client.name for client in self.clients if client.request is not None]
            waiting += self._unfinished_processes()
            require(not late, "no convergence after healing", f"waiting: {waiting}")
        self.counts["ms to converge"] += int(agenda.now_ms - healed_ms)

    def _unfinished_processes(self) -> list[str]:
        clients = [each.id for each in (*self.lock_clients, *self.tick_clients) if not each.is_done]
        nodes = [node for node in self.cluster.nodes.values() if node.up and node.open_renewals]
        return clients + [f"a renewal on {node.id}" for node in nodes]

    def _has_converged(self) -> bool:
        leader = self.cluster.leader()
        if leader is None or any(client.request is not None for client in self.clients):
            return False
        if self._unfinished_processes():
            return False
        if self.cluster.node_awaiting_disk is not None:
            return False
        configuration = leader.raft.configuration
        if configuration.is_joint or leader.raft.commit_index != leader.raft.last_log_index:
            return False
        if not all(watcher.is_caught_up for watcher in self.watchers):
            return False
        members = [self.cluster.nodes[i] for i in configuration.members]
        return configuration.has_vote(leader.id) and all(
            node.raft.leader_id == leader.id
            and node.replica.machine.digest == leader.replica.machine.digest
            and node.raft.last_log_index == leader.raft.last_log_index
            for node in members
        )

    def wait_for_expiry(self) -> None:
        """Check that keys expire soon after their owners stop renewing them."""
        agenda = self.cluster.agenda
        began_ms = agenda.now_ms
        ttl_ms = max(self.plan.key_ttl_ms, self.plan.lock_ttl_ms)
        while remaining := self.cluster.reference.expiry.keys():
            agenda.run_until(agenda.now_ms + POLL_MS)
            is_late = agenda.now_ms - began_ms > 2 * ttl_ms + EXPIRY_SLACK_MS
            require(not is_late, "key never expires", *remaining)

    def read_all(self) -> None:
        """Read every key on every member, so that the history reveals lost writes."""
        agenda = self.cluster.agenda
        reads = [
            FinalRead(node, key) for node in self.cluster.members() for key in self.plan.key_names
        ]
        began_ms = agenda.now_ms
        while any(read.operation is None for read in reads):
            agenda.run_until(agenda.now_ms + POLL_MS)
            late = agenda.now_ms - began_ms > REQUEST_TIMEOUT_MS
            require(not late, "final read timed out", *(read.key for read in reads))
        self.final_reads += [read.operation for read in reads if read.operation is not None]

    def check_history(self) -> None:
        """Check that the clients' history is linearizable."""
        self.violations = check(self.history)
        with_revisions = [operation for operation in self.history if operation.revision != 0]
        reference = self.cluster.reference
        with_revisions += reference.expiry.operations()
        violation = check_revisions(
            with_revisions, reference.initial_state(), guess=reference.values_at
        )
        if violation is not None:
            self.violations.append(violation)
        require(not self.violations, "not linearizable", *self.violations)


class FinalRead:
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
        """Perform the read, or fail the run if the node returned an error."""
        require(outcome is None, "final read failed", self.node.id, outcome)
        self.node.remove_pending(self)
        stored = self.node.look_up(self.key, self._committed_index)
        self.operation = Operation(
            f"last/{self.node.id}/{self.key}",
            Kind.GET,
            self.key,
            self._began_ms,
            self.node.now_ms + LOCAL_LATENCY_MS,
            Outcome.DONE,
            None if stored is None else stored.value.decode(),
            None if stored is None else stored.mod_index,
            revision=self.node.replica.machine.revision,
        )


def claim_of(error: Exception) -> str:
    """Return an error's kind without run-specific details: ``two leaders in term``."""
    if isinstance(error, Violation):
        return re.sub(r" *\d+", "", str(error).partition(":")[0])
    innermost = error.__traceback__
    while innermost is not None and innermost.tb_next is not None:
        innermost = innermost.tb_next
    where = innermost.tb_frame.f_code.co_name if innermost is not None else "nowhere"
    return f"{type(error).__name__} in {where}"
