"""An in-memory cluster of real Raft cores that tests drive step by step.

:meth:`Cluster.tick` advances time, :meth:`Cluster.deliver` delivers messages and
:meth:`Server.persist` completes disk writes. The checkers in ``invariants.py`` observe every server
at all times. Election timeouts are not random: each is at a fixed fraction of its range, and ``n1``
has the shortest.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable, Mapping, Sequence

from anchor.raft import (
    Configuration,
    Entry,
    EntryKind,
    HardState,
    InstallSnapshot,
    InstallSnapshotResponse,
    Member,
    Message,
    Options,
    RaftError,
)
from tests.support.raft.disk import SimulatedDisk
from tests.support.raft.invariants import Invariants
from tests.support.raft.network import Network, everything
from tests.support.raft.server import OPTIONS, AppliedState, FixedRandom, Server


def configuration(
    voters: Iterable[str],
    *,
    outgoing: Iterable[str] = (),
    learners: Iterable[str] = (),
) -> Configuration:
    """Return a configuration whose members have only IDs."""
    sets = frozenset(voters), frozenset(outgoing), frozenset(learners)
    members = {member_id: Member(member_id) for member_id in sorted(frozenset().union(*sets))}
    return Configuration(members, *sets)


def log_of(terms: Sequence[int], first: Configuration) -> list[Entry]:
    """Return a log with these terms, whose entry 1 is the configuration ``first``.

    Payloads depend only on index and term, so such logs satisfy Log Matching.
    """
    entries = [
        Entry(index, term, EntryKind.COMMAND, b"%d@%d" % (index, term))
        for index, term in enumerate(terms, start=1)
    ]
    entries[0] = Entry(1, terms[0], EntryKind.CONFIGURATION, first.encode())
    return entries


class Cluster:
    """A set of servers with a simulated network and invariant checkers."""

    def __init__(
        self,
        voters: int | Sequence[str] = 3,
        *,
        learners: Sequence[str] = (),
        options: Options = OPTIONS,
        eager: bool = True,
        logs: Mapping[str, Sequence[int]] | None = None,
        terms: Mapping[str, int] | None = None,
        network: Network | None = None,
        rng: Callable[[str], random.Random] | None = None,
    ) -> None:
        ids = [f"n{i + 1}" for i in range(voters)] if isinstance(voters, int) else list(voters)
        self.initial = configuration(ids, learners=learners)
        self.options = options
        self.eager = eager
        self.network = network or Network()
        self._rng = rng
        self.states: dict[int, AppliedState] = {}
        self.servers: dict[str, Server] = {}
        self.invariants = Invariants(self.servers)
        for member_id in [*ids, *learners]:
            log = log_of((logs or {}).get(member_id, (1,)), self.initial)
            self.add(member_id, log=log, term=(terms or {}).get(member_id, 0))

    def add(self, member_id: str, *, log: Sequence[Entry] = (), term: int = 0) -> Server:
        """Start a server with this log. Without one, it has no configuration."""
        disk = SimulatedDisk(eager=self.eager)
        term = max([term, *(entry.term for entry in log)])
        for image in (disk.durable, disk.written):
            image.append(log)
            image.hard_state = HardState(term, None)
        server = Server(
            member_id,
            self.network,
            disk,
            options=self.options,
            rng=self._rng(member_id) if self._rng else self._fixed_rng(),
            states=self.states,
            observers=[self.invariants],
        )
        self.servers[member_id] = server
        return server

    def _fixed_rng(self) -> FixedRandom:
        rng = FixedRandom()
        rng.fraction = min(0.9, 0.2 + 0.15 * len(self.servers))
        return rng

    def __getitem__(self, member_id: str) -> Server:
        return self.servers[member_id]

    def up(self) -> list[Server]:
        """Return the running servers."""
        return [server for server in self.servers.values() if server.up]

    # Time and messages -------------------------------------------------------------------

    def tick(self, ticks: int = 1, *, only: Sequence[str] | None = None) -> None:
        """Tick all servers, or ``only`` some, without delivering messages."""
        for _ in range(ticks):
            for server in self.up():
                if only is None or server.id in only:
                    server.tick()

    def run(self, ticks: int = 1) -> None:
        """Tick all servers, delivering all messages after each tick."""
        for _ in range(ticks):
            self.tick()
            self.deliver()

    def run_until(self, condition: Callable[[], object], *, max_ticks: int = 200) -> int:
        """Run until ``condition`` holds and return the number of ticks."""
        for ticks in range(max_ticks):
            if condition():
                return ticks
            self.run()
        raise AssertionError(f"not within {max_ticks} ticks: {self.statuses()}")

    def deliver(self, matches: Callable[[Message], bool] = everything, *, count: int = -1) -> int:
        """Deliver matching messages, including new ones, until none is left or ``count`` is hit."""
        delivered = 0
        while delivered != count and (message := self.network.next(matches)) is not None:
            self.deliver_message(message)
            delivered += 1
            assert delivered < 100_000, f"the cluster never becomes idle: {message}"
        return delivered

    def deliver_message(self, message: Message) -> None:
        """Deliver one message, and report the result of a snapshot transfer to its sender.

        A failure is reported immediately, and a success when the response arrives.
        """
        recipient = self.servers.get(message.recipient)
        arrived = recipient is not None and recipient.up
        if arrived and recipient is not None:
            recipient.step(message)
        if isinstance(message, InstallSnapshot) and not arrived:
            self.report_transfer(message.sender, message.recipient, success=False)
        if isinstance(message, InstallSnapshotResponse):
            self.report_transfer(message.recipient, message.sender, success=True)

    def report_transfer(self, sender: str, recipient: str, *, success: bool) -> None:
        """Report the result of a snapshot transfer to its sender."""
        server = self.servers.get(sender)
        if server is not None and server.up:
            server.snapshot_sent(recipient, success=success)

    # Faults ------------------------------------------------------------------------------

    def isolate(self, *ids: str) -> None:
        """Partition ``ids`` from all other servers, in both directions."""
        for inside in ids:
            for outside in self.servers:
                if outside not in ids:
                    self.network.cut(inside, outside)
                    self.network.cut(outside, inside)

    def heal(self) -> None:
        """Restore all links."""
        self.network.heal()

    def crash(self, *ids: str) -> None:
        """Crash servers. The messages they sent stay in flight."""
        for member_id in ids:
            self[member_id].crash()

    def restart(self, *ids: str) -> None:
        """Start crashed servers again."""
        for member_id in ids:
            self[member_id].start()

    # Shorthands --------------------------------------------------------------------------

    def leaders(self) -> list[str]:
        """Return the IDs of the servers that consider themselves leader."""
        return [server.id for server in self.up() if server.is_leader]

    def leader(self) -> Server:
        """Return the leader with the highest term."""
        return max((self[i] for i in self.leaders()), key=lambda server: server.raft.term)

    def elect(self, member_id: str) -> Server:
        """Make ``member_id`` the leader by letting its election timeout expire."""
        server = self[member_id]
        timeout = self.options.election_timeout_ticks
        for other in self.up():  # let their leader stickiness expire
            if other is not server:
                self._tick_in_isolation(other, timeout)
        for _ in range(6 * timeout):
            if server.is_leader:
                return server
            server.tick()
            self.deliver()
        raise AssertionError(f"{member_id} was not elected: {self.statuses()}")

    def _tick_in_isolation(self, server: Server, ticks: int) -> None:
        for _ in range(ticks):
            if server.is_leader:
                return
            server.tick()
            self.network.drop(lambda message: message.sender == server.id)

    def settle(self) -> None:
        """Persist, apply and deliver until no work is left."""
        while True:
            for server in self.up():
                server.persist()
                server.apply()
            if not self.deliver():
                return

    def commit(self, *payloads: bytes) -> int:
        """Propose to the leader, commit and apply everywhere, and return the last index."""
        leader = self.leader()
        proposed = leader.propose(*payloads)
        self.settle()
        self.run(self.options.heartbeat_ticks)
        assert leader.raft.commit_index >= proposed.last_index, self.statuses()
        return int(proposed.last_index)

    def statuses(self) -> list[dict[str, object]]:
        """Return the status of every server."""
        return [server.status() for server in self.servers.values()]

    def rejection_of(self, action: Callable[[], object]) -> str:
        """Run ``action``, which must raise a RaftError, and return the error's class name."""
        try:
            action()
        except RaftError as error:
            return type(error).__name__
        raise AssertionError("the request was not rejected")


def followers_of_n1(size: int = 3, **options) -> Cluster:
    """Return a cluster whose followers have just received a message from the leader n1."""
    cluster = Cluster(size, **options)
    cluster.elect("n1").propose(b"last")
    cluster.settle()
    for server in cluster.up():
        server.rng.fraction = 0.99
    cluster["n1"].propose(b"restarts the timers")
    cluster.settle()
    cluster.network.take_sent()
    return cluster


def report_unreachable(cluster: Cluster, *ids: str) -> None:
    for member_id in ids:
        cluster[member_id].raft.set_leader_reachable(False)
