"""A seeded simulation of five Raft cores under random faults.

One step is one unit of real time. In each step, every server's drifting clock may tick, due
messages arrive, disks and state machines make some progress, clients send requests, and a fault may
occur. All randomness comes from the seed, so a seed gives the same run on any machine. Each seed
first draws :class:`EventRates`, so that runs differ in kind and not only in detail (swarm testing).
The checkers in ``invariants.py`` run continuously. At the end all faults are healed, and the
cluster must converge and commit a write within a bounded number of ticks.

    python -m tests.support.raft.simulation --seeds 0:1000
"""

from __future__ import annotations

import argparse
import random
import sys
import time
import zlib
from collections import Counter
from dataclasses import dataclass, replace

from anchor.raft import FreeSpace, InstallSnapshot, Message, Options, RejectedError
from tests.support.raft.harness import Cluster, configuration
from tests.support.raft.lossy_network import NO_FAULTS, LossyNetwork, NetworkFaults
from tests.support.raft.server import Server

IDS = ("n1", "n2", "n3", "n4", "n5")
OPTIONS = Options(
    election_timeout_ticks=10,
    heartbeat_ticks=2,
    lease_ticks=6,
    lease_idle_timeouts=0.4,  # so short that messages with and without a waiver overtake each other
    max_append_bytes=60,
    max_inflight_appends=4,
    max_inflight_bytes=400,
    max_uncommitted_bytes=2000,
    max_committed_bytes=200,
    max_log_cache_bytes=300,
)
DRIFT = 0.08  # lease_ticks leaves more than this: 6 / 0.92 + 2 < 10 / 1.08
STEPS = 500
EARLY_COMMIT_SHARE = 0.4  # of the runs, which have three voters and few lease reads
MAX_MESSAGES_PER_STEP = 5000
MAX_FAILURES = 5  # the command line stops after this many failed seeds
MAX_CONVERGENCE_STEPS = 800


@dataclass(frozen=True, slots=True)
class EventRates:
    """The probability of each event per step in one run, and per server where noted."""

    faults: NetworkFaults
    crash: float
    restart: float
    partition: float
    heal: float
    pause: float
    persist: float  # per server: the disk completes some writes
    apply: float  # per server
    propose: float
    read: float
    transfer: float
    change: float
    compact: float
    disconnect: float
    busy: float  # per server: inputs accumulate before the next Ready
    campaign: float

    @classmethod
    def draw(cls, rng: random.Random) -> EventRates:
        """Choose whether each event occurs in this run, and how often."""

        def rate(max_rate: float, chance: float = 0.7) -> float:
            return rng.random() * max_rate if rng.random() < chance else 0.0

        faults = NetworkFaults(rate(0.3), rate(0.2), rng.choice([0, 1, 3, 8]), rate(0.05))
        drawn = cls(
            faults=faults,
            crash=rate(0.04),
            restart=0.05 + rate(0.2),
            partition=rate(0.03),
            heal=0.03 + rate(0.1),
            pause=rate(0.02),
            persist=rng.choice([0.2, 0.5, 0.9, 1.0]),
            apply=rng.choice([0.1, 0.5, 1.0]),
            propose=rng.choice([0.1, 0.5, 0.9]),
            read=rng.choice([0.0, 0.2, 0.5]),
            transfer=rate(0.03),
            change=rate(0.06),
            compact=rate(0.15),
            disconnect=rate(0.02),
            busy=rng.choice([0.0, 0.0, 0.5, 1.0]),
            campaign=rate(0.01),
        )
        return drawn if rng.random() < 0.7 else drawn.with_leader_churn(rng)

    def with_leader_churn(self, rng: random.Random) -> EventRates:
        """Return rates with frequent leader changes and fast writes, which expose lease bugs."""
        return replace(
            self,
            faults=NetworkFaults(0.0, 0.0, rng.choice([0, 0, 1]), self.faults.late),
            partition=0.04,
            heal=0.06,
            persist=1.0,
            apply=1.0,
            propose=0.9,
            busy=0.0,
        )

    def with_steady_followers(self) -> EventRates:
        """Return rates with which both followers often keep up, as early commits require."""
        return replace(
            self,
            faults=NetworkFaults(self.faults.loss / 10, 0.05, 1, self.faults.late / 10),
            restart=0.5,
            persist=max(self.persist, 0.5),
            propose=0.3,
            read=0.5,
            change=self.change / 10,
        )


class SimulationFailed(AssertionError):  # noqa: N818 - a failed assertion, not an error
    """A run violated an invariant. The message has the seed, step and replay command."""


class Simulation:
    """One run of one seed."""

    def __init__(self, seed: int) -> None:
        self.seed = seed
        self.rng = random.Random(seed)
        self.event_rates = EventRates.draw(self.rng)
        self.failover_rng = random.Random(f"{seed} failover")
        self.false_report_rate = self.failover_rng.choice([0.0, 0.1, 1.0])  # per server and step
        self.lease_read_rate = self.failover_rng.choice([0.03, 0.1, 0.3, 1.0])  # per tick
        voters = self.rng.choice([3, 3, 4, 5, 5])
        older_count = self.failover_rng.choice([0, 0, 1, 3])
        self.offer_rng = random.Random(f"{seed} offers")
        self.disk_fault_rate = self.offer_rng.choice([0.0, 0.0, 0.02])  # per step
        self.older_restart_rate = self.offer_rng.choice([0.0, 0.0, 0.3])  # per restart, as 0.8.0
        if self.offer_rng.random() < EARLY_COMMIT_SHARE:
            voters, older_count = 3, 0
            self.lease_read_rate = self.offer_rng.choice([0.0, 0.0, 0.03])
            self.event_rates = self.event_rates.with_steady_followers()
        self.network = LossyNetwork(self.rng)
        self.cluster = Cluster(
            IDS[:voters],
            options=replace(OPTIONS, max_log_cache_bytes=self.rng.choice([0, 0, 300])),
            eager=self.rng.random() < 0.5,
            network=self.network,
            rng=lambda member_id: random.Random(f"{seed} {member_id}"),
        )
        for member_id in IDS[len(self.cluster.servers) :]:
            self.cluster.add(member_id)
        self.servers = list(self.cluster.servers.values())
        self.clock_rates = {i: 1 + self.rng.uniform(-DRIFT, DRIFT) for i in IDS}
        self.clocks = dict.fromkeys(IDS, 0.0)
        self.paused_until = dict.fromkeys(IDS, 0)
        self.disk_hung_until = dict.fromkeys(IDS, 0)
        self.step = 0
        self.read_count = 0
        self.trace = 0  # a checksum of all delivered messages, to test determinism
        self.seen: Counter[str] = Counter()
        for server in self.failover_rng.sample(self.servers, older_count):
            server.downgrade()
        for server in self.servers:
            server.auto_persist = server.auto_apply = False

    # One run -----------------------------------------------------------------------------

    def run(self) -> Simulation:
        """Run the simulation. Raises SimulationFailed."""
        try:
            self.network.faults = self.event_rates.faults
            for _ in range(STEPS):
                self._inject_fault()
                self._vary_disks_and_watchers()
                self._report_at_random()
                self._pass_time()
                self._send_requests()
            self._converge()
        except Exception as error:
            replay = f"python -m tests.support.raft.simulation --seeds {self.seed}:{self.seed + 1}"
            raise SimulationFailed(
                f"seed {self.seed}, step {self.step}: {type(error).__name__}: {error}\n"
                f"  replay: {replay}\n  " + "\n  ".join(map(str, self.cluster.statuses()))
            ) from error
        self.seen["early commit"] = self.cluster.invariants.committed.early_commits
        return self

    def _pass_time(self) -> None:
        self.step += 1
        self.network.step = self.step
        for server in self.servers:
            server.is_busy = self.rng.random() < self.event_rates.busy
        duties = [self._tick, self._receive]
        self.rng.shuffle(duties)  # a resumed server may see its timers or its messages first
        for duty in duties:
            duty()
        for server in self.servers:
            if self._awake(server):
                self._work(server)

    def _awake(self, server: Server) -> bool:
        return server.up and self.paused_until[server.id] <= self.step

    def _tick(self) -> None:
        for server in self.servers:
            self.clocks[server.id] += self.clock_rates[server.id]
            if not server.up:
                self.clocks[server.id] %= 1
            elif self._awake(server) and self.clocks[server.id] >= 1:
                elapsed = int(self.clocks[server.id])
                self.clocks[server.id] -= elapsed
                server.tick(elapsed=elapsed)
                self._check_lease(server)

    def _check_lease(self, server: Server) -> None:
        if self.failover_rng.random() < self.lease_read_rate:
            server.raft.use_lease()
        if self.cluster.invariants.reads.lease(server):
            self.seen["lease"] += 1
            newest_term = max(self.cluster.invariants.elections.leaders)
            assert server.raft.term == newest_term, f"an election during the lease of {server.id}"

    def _receive(self) -> None:
        arrived = 0
        while (message := self.network.take_due()) is not None:
            arrived += 1
            assert arrived < MAX_MESSAGES_PER_STEP, f"a storm of messages: {message}"
            recipient = self.cluster.servers[message.recipient]
            if recipient.up and not self._awake(recipient):
                self.network.postpone(message, 1)
                continue
            self._record(message)
            self.cluster.deliver_message(message)
            if isinstance(message, InstallSnapshot) and recipient.up and self.rng.random() < 0.5:
                self.cluster.report_transfer(message.sender, message.recipient, success=True)
        for lost in self.network.failed_transfers():
            self.cluster.report_transfer(lost.sender, lost.recipient, success=False)

    def _record(self, message: Message) -> None:
        kind = type(message).__name__
        summary = f"{self.step}{kind}{message.sender}{message.recipient}{message.term}"
        self.trace = zlib.crc32(summary.encode(), self.trace)
        self.seen[kind] += 1

    def _work(self, server: Server) -> None:
        server.is_busy = False
        server.settle()
        can_persist = server.disk.queue and self.disk_hung_until[server.id] <= self.step
        if can_persist and self.rng.random() < self.event_rates.persist:
            server.persist(self.rng.randint(1, 3))
        if server.unapplied and self.rng.random() < self.event_rates.apply:
            server.apply(self.rng.randint(1, 5))

    # What clients and operators do ---------------------------------------------------------

    def _send_requests(self) -> None:
        for server in self.servers:
            if self._awake(server) and server.is_leader:
                self._send_to_leader(server)
        server = self.rng.choice(self.servers)
        if self._awake(server) and self.rng.random() < self.event_rates.campaign:
            server.campaign()
        if (
            self._awake(server)
            and self.rng.random() < self.event_rates.compact
            and server.state.index
        ):
            self._compact(server)

    def _compact(self, server: Server) -> None:
        snapshot = server.disk.durable.snapshot
        if snapshot is not None and snapshot.last_included_index >= server.state.index:
            return
        if server.disk.durable.last_index >= server.state.index:  # no state ahead of its log
            server.compact(tail=self.rng.choice([0, 0, 3, 10]))
            self.seen["compact"] += 1

    def _send_to_leader(self, leader: Server) -> None:
        rng, event_rates = self.rng, self.event_rates
        if rng.random() < event_rates.propose:
            payloads = [b"%d.%d" % (self.step, i) for i in range(rng.choice([1, 1, 1, 3, 8]))]
            self._try("propose", lambda: leader.propose(*payloads))
        if rng.random() < event_rates.read:
            self.read_count += 1
            self.cluster.invariants.reads.on_request(leader, self.read_count)
            self._try("read", lambda: leader.read_index(self.read_count))
        if rng.random() < event_rates.transfer:
            target = rng.choice(IDS)
            self._try("transfer", lambda: leader.transfer_leadership(target))
        if rng.random() < event_rates.change:
            self._change(leader)
        if rng.random() < event_rates.disconnect:
            leader.disconnected(rng.choice(IDS))
        if rng.random() < 0.5:
            leader.notify_on_commit(rng.choice(IDS), leader.raft.last_log_index)

    def _change(self, leader: Server) -> None:
        voters = set(leader.raft.configuration.voters)
        learners = set(leader.raft.configuration.learners)
        for member_id in self.rng.sample(IDS, self.rng.choice([1, 1, 2, 3])):
            voters.discard(member_id)
            learners.discard(member_id)
            self.rng.choice([voters, voters, learners, set()]).add(member_id)
        if voters:
            target = configuration(sorted(voters), learners=sorted(learners))
            self._try("change", lambda: leader.propose_configuration(target))

    def _try(self, what: str, action: object) -> None:
        try:
            action()  # type: ignore[operator]
        except RejectedError as error:
            self.seen[f"{what} {type(error).__name__}"] += 1
        else:
            self.seen[what] += 1

    # Faults ------------------------------------------------------------------------------

    def _inject_fault(self) -> None:
        rng, event_rates = self.rng, self.event_rates
        server = self._victim()
        if server.up and rng.random() < event_rates.crash:
            if rng.random() < 0.5:
                self._flush(server)
            server.crash(keep=rng.randint(0, 3))
            self.seen["crash"] += 1
        elif not server.up and rng.random() < event_rates.restart:
            is_older = self.offer_rng.random() < self.older_restart_rate
            server.knows_offers = server.knows_waivers and not is_older
            server.start()
        if rng.random() < event_rates.pause:
            self.paused_until[server.id] = self.step + rng.choice([3, 15, 60])
            self.seen["pause"] += 1
        if rng.random() < event_rates.partition:
            self._partition(server)
        if rng.random() < event_rates.heal:
            self.network.heal()

    def _vary_disks_and_watchers(self) -> None:
        """Let a disk hang, fill up or recover, and let a server gain or lose its watchers."""
        rng = self.offer_rng
        server = rng.choice(self.servers)
        if not self._awake(server):
            return
        if rng.random() < self.disk_fault_rate:
            self.disk_hung_until[server.id] = self.step + rng.choice([5, 30])
            self.seen["hung disk"] += 1
        if rng.random() < self.disk_fault_rate:
            server.raft.set_free_space(FreeSpace.VOTES_ONLY)
            self.seen["full disk"] += 1
        elif rng.random() < 0.2:
            server.raft.set_free_space(FreeSpace.PLENTY)
        if rng.random() < 0.3:
            server.raft.set_eager(rng.random() < 0.6)
        server.settle()

    def _report_at_random(self) -> None:
        """Act as a failure detector whose results have nothing to do with the leader's state."""
        for server in self.servers:
            if self._awake(server) and self.failover_rng.random() < self.false_report_rate:
                server.raft.set_leader_reachable(self.failover_rng.random() < 0.2)
                server.settle()

    def _flush(self, server: Server) -> None:
        if server.disk.durable.last_index >= server.state.index:
            server.flush()

    def _victim(self) -> Server:
        """Choose the target of a fault: a leader half of the time, otherwise any server."""
        leaders = self.cluster.leaders()
        if leaders and self.rng.random() < 0.5:
            return self.cluster[self.rng.choice(leaders)]
        return self.rng.choice(self.servers)

    def _partition(self, victim: Server) -> None:
        self.seen["partition"] += 1
        self.network.heal()
        others = [i for i in IDS if i != victim.id]
        if self.rng.random() < 0.3:
            for other in self.rng.sample(others, self.rng.choice([1, 2, 4])):
                self.network.cut(*self.rng.sample([victim.id, other], 2))
            return
        self.cluster.isolate(victim.id, *self.rng.sample(others, self.rng.choice([0, 0, 1, 2])))

    # Convergence -------------------------------------------------------------------------

    def _converge(self) -> None:
        """Heal all faults and check that all members reach the same state."""
        self.network.faults = NO_FAULTS
        self.network.heal()
        for server in self.servers:
            self.paused_until[server.id] = 0
            server.auto_persist = server.auto_apply = True
            if not server.up:
                server.start()
            server.raft.set_free_space(FreeSpace.PLENTY)
            server.persist()
            server.apply()
        proposed_at = 0
        for steps in range(MAX_CONVERGENCE_STEPS):
            self._pass_time()
            if proposed_at and self._has_converged() and steps > proposed_at + 8:
                self.seen["steps to converge"] += steps
                return
            if not proposed_at and steps > 120:
                proposed_at = steps if self._propose_final() else 0
        raise AssertionError("no agreement after all was healed")

    def _propose_final(self) -> bool:
        leaders = self.cluster.leaders()
        if len(leaders) != 1:
            return False
        try:
            self.cluster[leaders[0]].propose(b"final write")
        except RejectedError:
            return False
        return True

    def _has_converged(self) -> bool:
        leaders = self.cluster.leaders()
        if len(leaders) != 1:
            return False
        leader = self.cluster[leaders[0]]
        agreed = leader.raft.configuration
        members = [self.cluster[i] for i in sorted(agreed.voters | agreed.learners)]
        same_state = all(server.state == leader.state for server in members)
        return (
            same_state
            and not agreed.voters_outgoing
            and leader.commands[-1:] == [b"final write"]
            and leader.state.index == leader.raft.last_log_index
            and all(server.raft.leader_id == leader.id for server in members)
        )


def main() -> int:
    """Run a range of seeds. Return 1 if any failed."""
    parser = argparse.ArgumentParser(prog="python -m tests.support.raft.simulation")
    parser.add_argument("--seeds", default="0:100", help="FIRST:END, END not included")
    first, end = map(int, parser.parse_args().seeds.split(":"))
    seen: Counter[str] = Counter()
    failed = 0
    started = time.monotonic()
    for seed in range(first, end):
        try:
            seen.update(Simulation(seed).run().seen)
        except SimulationFailed as failure:
            failed += 1
            print(failure, flush=True)
            if failed == MAX_FAILURES:
                break
    seconds = time.monotonic() - started
    print(f"seeds {first} to {seed}: {failed} failed, {seconds:.1f} s")
    print(", ".join(f"{what} {count}" for what, count in sorted(seen.items())))
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
