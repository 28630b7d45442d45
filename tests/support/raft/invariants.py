"""Raft's safety properties, each checked continuously by a small class.

A checker observes every sent message, Ready and applied entry, and each server whenever it becomes
idle. It raises :class:`Violation` (an AssertionError) with the conflicting facts.

An entry counts as *committed* once any server's ``commit_index`` reaches it. A client may have
received a response from then on, so the entry must never be lost.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from operator import is_

from anchor.raft import (
    AppendEntries,
    AppendEntriesResponse,
    Compacted,
    Configuration,
    Entry,
    EntryKind,
    HardState,
    InstallSnapshot,
    InstallSnapshotResponse,
    Message,
    ProgressState,
    Ready,
    RequestVote,
    RequestVoteResponse,
    Role,
)
from tests.support.raft.disk import SimulatedDisk
from tests.support.raft.server import Server


class Violation(AssertionError):  # noqa: N818 - a failed assertion, not an error
    """A property of Raft does not hold."""


def require(holds: object, claim: str, *facts: object) -> None:
    """Raise a Violation unless ``holds``."""
    if not holds:
        raise Violation(f"{claim}: " + "; ".join(str(fact) for fact in facts))


class Checker:
    """Base class. A checker overrides the hooks that it needs."""

    def before_send(self, server: Server, messages: Sequence[Message]) -> None:
        """Called before ``server`` sends ``messages``."""

    def ready(self, server: Server, ready: Ready) -> None:
        """Called before ``server`` processes ``ready``."""

    def applied(self, server: Server, entry: Entry) -> None:
        """Called after ``server`` has applied ``entry``."""

    def changed(self, server: Server) -> None:
        """Called when ``server`` has finished its work and is idle."""


class NoUnsentMessages(Checker):
    """An idle leader has sent each follower everything that flow control allows."""

    def changed(self, server: Server) -> None:
        """Check every follower, without relying on the leader's ``needs_replication`` flag."""
        raft = server.raft
        for member_id, progress in raft.progress.items():
            newest = min(raft.commit_index, progress.next_index - 1)
            is_idle = raft.commit_index == raft.last_log_index
            wanted = newest if progress.eager and is_idle else progress.commit_wanted
            entries_due = progress.next_index <= raft.last_log_index and progress.may_send_entries
            commit_due = progress.commit_sent < wanted <= newest
            commit_due &= progress.state is ProgressState.REPLICATE
            is_due = progress.must_send or entries_due or commit_due
            require(not is_due, "an idle leader has an unsent message", server.id, member_id)


class NoWithheldOutput(Checker):
    """When ``has_ready`` is false, the core has no output and no unreported change of state."""

    def changed(self, server: Server) -> None:
        """Check the state itself, without relying on the flag that ``has_ready`` reads."""
        raft = server.raft
        is_empty = raft._ready == Ready(raft._ready.number) and not raft._to_self
        is_written = raft._hard_state == HardState(raft.term, raft.voted_for)
        is_reported = raft._reported == (raft.role, raft.term, raft.leader_id)
        require(is_empty and is_written and is_reported, "an idle core has output", server.id)


class ElectionSafety(Checker):
    """§5.2: at most one leader per term. One server must not win a term twice either."""

    def __init__(self) -> None:
        self.leaders: dict[int, tuple[str, int]] = {}

    def changed(self, server: Server) -> None:
        """Compare with the first leader of this term."""
        if server.raft.role is not Role.LEADER:
            return
        me = (server.id, server.start_count)
        first = self.leaders.setdefault(server.raft.term, me)
        require(first == me, f"two leaders in term {server.raft.term}", first, me)


class LeaderAppendOnly(Checker):
    """§5.3: a leader never overwrites or deletes entries in its log; it only appends."""

    def __init__(self) -> None:
        self._last_entries: dict[str, tuple[int, int, int, int]] = {}

    def changed(self, server: Server) -> None:
        """Check that the leader still has its previous last entry."""
        if server.raft.role is not Role.LEADER:
            self._last_entries.pop(server.id, None)
            return
        term, written = server.raft.term, server.disk.written
        before = self._last_entries.get(server.id)
        if before is not None and before[:2] == (server.start_count, term):
            kept = written.last_index >= before[2] and written.contains(before[2], before[3])
            require(kept, "a leader rewrote its log", server.id, before, written.last_index)
        end = written.last_index
        self._last_entries[server.id] = (server.start_count, term, end, written.term(end))


class LogMatching(Checker):
    """§5.3: logs that agree at an index agree at all earlier ones.

    This checks the induction step: across all logs, an index and term determine the entry and the
    term of the previous one.
    """

    def __init__(self) -> None:
        self._seen: dict[tuple[int, int], tuple[int, EntryKind, bytes]] = {}

    def ready(self, server: Server, ready: Ready) -> None:
        """Compare each written entry with the first one seen at its index and term."""
        if not ready.entries:
            return
        first = ready.entries[0].index
        if ready.snapshot is not None and ready.snapshot.snapshot.last_included_index == first - 1:
            before = ready.snapshot.snapshot.last_included_term
        else:
            before = server.disk.written.term(first - 1)
        for entry in ready.entries:
            fact = (before, entry.kind, entry.payload)
            first_fact = self._seen.setdefault((entry.index, entry.term), fact)
            same = first_fact == fact
            require(same, "logs differ at one index and term", server.id, entry, first_fact, fact)
            require(entry.term >= before, "terms decrease in a log", server.id, entry, before)
            before = entry.term


class CommittedEntries(Checker):
    """Committed entries are unique, durable on a quorum, and in every later leader's log.

    The last is Leader Completeness (§5.4.3). A leader elected in an old term by delayed votes need
    not have entries committed in later terms (§5.4.1), so terms are compared.
    """

    def __init__(self, servers: dict[str, Server]) -> None:
        self.entries: dict[int, tuple[int, int]] = {}  # index → term, term it was committed in
        self.last_index = 0
        self.early_commits = 0  # how often a follower has committed an entry before its leader
        self._servers = servers
        self._commits: dict[tuple[str, int], int] = {}
        self._leaders: dict[int, str] = {}  # by term

    def changed(self, server: Server) -> None:
        """Track the commit index, and check the logs of new leaders."""
        self._check_new_leader(server)
        run = (server.id, server.start_count)
        before, commit = self._commits.get(run, 0), server.raft.commit_index
        if commit == before:
            return
        require(commit > before, "the commit index decreased", run, before, commit)
        self._commits[run] = commit
        written = server.disk.written
        for index in range(max(before + 1, written.first_index), commit + 1):
            term = written.term(index)
            known = self.entries.setdefault(index, (term, server.raft.term))
            require(known[0] == term, "two entries committed at one index", run, index, known)
        if commit > self.last_index:
            self.last_index = commit
            if server.raft.role is Role.LEADER:
                self._check_quorum(server, commit)
            else:
                self._check_early_commit(server, commit)

    def _check_early_commit(self, follower: Server, commit: int) -> None:
        """An entry that a follower commits before its leader is durable on a quorum too."""
        term = follower.disk.written.term(commit)
        if self._leaders.get(term) in {None, follower.id}:
            return  # a test plays the leader, or this is the leader and it has just stepped down
        self.early_commits += 1
        holders = self._holders(commit, term)
        agreed = follower.raft.committed_configuration
        for voters in (agreed.voters, agreed.voters_outgoing):
            majority = not voters or len(voters & holders) * 2 > len(voters)
            require(majority, "committed early without a quorum", follower.id, commit, holders)

    def _holders(self, index: int, term: int) -> set[str]:
        return {s.id for s in self._servers.values() if s.disk.durable.contains(index, term)}

    def _check_quorum(self, leader: Server, commit: int) -> None:
        """A committed entry is durable on a quorum, which need not include the leader (§5.3)."""
        term = leader.disk.written.term(commit)
        require(term == leader.raft.term, "committed by counting an old term", leader.id, commit)
        holders = self._holders(commit, term)
        agreed = leader.raft.configuration
        for voters in (agreed.voters, agreed.voters_outgoing):
            record = leader.raft.witness.record
            tie_break = 1 if record and record.holders else 0
            majority = not voters or len(voters & holders) * 2 + tie_break > len(voters)
            require(majority, "committed without a quorum", leader.id, commit, voters, holders)

    def _check_new_leader(self, server: Server) -> None:
        if server.raft.role is not Role.LEADER:
            return
        term = server.raft.term
        if self._leaders.get(term) == server.id:
            return
        self._leaders[term] = server.id
        written = server.disk.written
        for index, (entry_term, committed_in) in self.entries.items():
            if committed_in < term:
                holds = written.contains(index, entry_term)
                require(holds, "a leader lacks a committed entry", server.id, term, index)


class StateMachineSafety(Checker):
    """§5.4.3: no two servers apply different entries at one index; none is applied early."""

    def __init__(self) -> None:
        self._digests: dict[int, int] = {}

    def applied(self, server: Server, entry: Entry) -> None:
        """Compare the digest with that of the first server to apply this index."""
        committed = server.raft.commit_index >= entry.index
        require(committed, "applied before it was committed", server.id, entry)
        digest = self._digests.setdefault(entry.index, server.state.digest)
        same = digest == server.state.digest
        require(same, "state machines differ", server.id, entry.index, digest)


class MonotonicState(Checker):
    """Figure 2: the durable term never decreases, a vote never changes, and commit ≤ last."""

    def __init__(self) -> None:
        self._stored: dict[str, HardState] = {}

    def changed(self, server: Server) -> None:
        """Compare the disk with its earlier state and with the core."""
        stored = server.disk.durable.hard_state
        if stored is not self._stored.get(server.id):
            self._check_hard_state(server.id, stored)
        raft, last_index = server.raft, server.raft.last_log_index
        require(raft.term >= stored.term, "behind its own disk", server.id, raft.term, stored)
        written = last_index == server.disk.written.last_index
        require(written, "log and disk differ", server.id, last_index)
        within = raft.last_applied <= raft.commit_index <= last_index
        require(within, "applied ≤ committed ≤ last", server)

    def reset(self, server_id: str) -> None:
        """Reset the recorded state of a server whose disk was replaced."""
        self._stored.pop(server_id, None)

    def _check_hard_state(self, server_id: str, stored: HardState) -> None:
        before = self._stored.get(server_id, HardState())
        require(stored.term >= before.term, "the durable term decreased", server_id, before, stored)
        if stored.term == before.term:
            kept = before.voted_for in {None, stored.voted_for}
            require(kept, "a vote was changed", server_id, before, stored)
        self._stored[server_id] = stored


class MatchIndexIsDurable(Checker):
    """Figure 2: a follower's disk contains the leader's matchIndex for it.

    This holds until the follower sees a later term, whose leader may truncate the entry.
    """

    def __init__(self, servers: dict[str, Server]) -> None:
        self._servers = servers
        self._seen: dict[tuple[str, str], tuple[int, int]] = {}

    def changed(self, server: Server) -> None:
        """Check the disks of the followers whose match index has changed."""
        raft = server.raft
        for member_id, progress in raft.progress.items():
            seen = (raft.term, progress.match_index)
            if self._seen.get((server.id, member_id)) == seen:
                continue
            self._seen[server.id, member_id] = seen
            disk, match_index = self._servers[member_id].disk, progress.match_index
            own = server.disk.written
            if match_index < own.first_index or disk.written.hard_state.term > raft.term:
                continue
            holds = disk.durable.contains(match_index, own.term(match_index))
            require(holds, "counted what is not there", server.id, member_id, match_index)


class DurableBeforeSend(Checker):
    """Figure 2: "updated on stable storage before responding to RPCs".

    A candidate or leader must also persist its term before sending in it. Otherwise it could crash
    and lead the same term again.
    """

    def before_send(self, server: Server, messages: Sequence[Message]) -> None:
        """Check that the state which the messages acknowledge is durable."""
        for message in messages:
            kept = self._is_durable(message, server.disk)
            require(kept, "sent before durable", server.id, message)

    def _is_durable(self, message: Message, disk: SimulatedDisk) -> bool:
        stored = disk.durable.hard_state
        match message:
            case AppendEntries() | InstallSnapshot() | RequestVote(pre_vote=False):
                return stored.term >= message.term
            case AppendEntriesResponse(success=True):
                held = self._holds(disk, message)
                return stored.term > message.term or (stored.term == message.term and held)
            case RequestVoteResponse(vote_granted=True, pre_vote=False):
                mine = stored.term == message.term and stored.voted_for == message.recipient
                return mine or stored.term > message.term
            case InstallSnapshotResponse(success=True):
                return self._holds(disk, message)
            case _:
                return True

    @staticmethod
    def _holds(
        disk: SimulatedDisk, response: AppendEntriesResponse | InstallSnapshotResponse
    ) -> bool:
        """Return whether the acknowledged entry is durable, rather than one that it replaces."""
        index, durable, written = response.match_index, disk.durable, disk.written
        if index > durable.last_index:
            return False
        if written.hard_state.term > response.term:
            return True  # a later leader may have truncated it
        try:
            return durable.term(index) == written.term(index)
        except Compacted:
            return True  # a snapshot has it


class LinearizableReads(Checker):
    """§8: a confirmed read index covers everything committed before the read was requested."""

    def __init__(self, committed: CommittedEntries) -> None:
        self._committed = committed
        self._requested: dict[tuple[str, int, Hashable], int] = {}
        self.confirmed = 0

    def on_request(self, server: Server, context: Hashable) -> None:
        """Record the commit index that a read must cover. Call this before ``read_index``."""
        self._requested[server.id, server.start_count, context] = self._committed.last_index

    def ready(self, server: Server, ready: Ready) -> None:
        """Check that each confirmed read is fresh and that no read completes twice."""
        for read in ready.reads:
            required_index = self._requested.pop(
                (server.id, server.start_count, read.context), None
            )
            require(required_index is not None, "confirmed an unknown read", server.id, read)
            covers = required_index is not None and read.index >= required_index
            require(covers, "a stale read was confirmed", server.id, read, required_index)
            self.confirmed += 1
        for context in ready.aborted_reads:
            required_index = self._requested.pop((server.id, server.start_count, context), None)
            require(required_index is not None, "aborted an unknown read", server.id, context)

    def lease(self, server: Server) -> bool:
        """Return whether the lease is valid, and if so check it. Tick the server first."""
        if not server.raft.lease_valid():
            return False
        fresh = server.raft.commit_index >= self._committed.last_index
        require(fresh, "a stale lease", server, self._committed.last_index)
        return True


class ConfigurationSafety(Checker):
    """§6: the latest configuration applies, committed ones agree, and changes do not overlap."""

    def __init__(self) -> None:
        self._committed: dict[int, Configuration] = {}
        self._decoded: dict[bytes, Configuration] = {}
        self._seen: dict[str, tuple[object, ...]] = {}

    def changed(self, server: Server) -> None:
        """Compare the active configuration with the log, and the committed one with peers'."""
        raft, written = server.raft, server.disk.written
        newest = written.configurations[-1] if written.configurations else None
        active, is_committed = raft.configuration, raft.configuration_index <= raft.commit_index
        # Skip the check unless one of its inputs has changed.
        seen = (newest, written.snapshot, active, is_committed, raft.role)
        before = self._seen.get(server.id, ())
        if is_committed and before and all(map(is_, seen, before)):
            return
        self._seen[server.id] = seen
        self._check(server)

    def _check(self, server: Server) -> None:
        raft = server.raft
        expected, index = self._newest(server)
        require(raft.configuration == expected, "not the newest configuration", server.id, index)
        require(raft.configuration_index == index, "wrong index", raft.configuration_index, index)
        if raft.configuration_index <= raft.commit_index and index:
            known = self._committed.setdefault(index, expected)
            require(known == expected, "configurations differ", server.id, index)
        if raft.role is Role.LEADER and self._own_term_committed(server):
            pending = [e for e in self._entries(server) if e.index > raft.commit_index]
            require(len(pending) <= 1, "two changes at once", server.id, pending)

    def _entries(self, server: Server) -> list[Entry]:
        return server.disk.written.configurations

    def _newest(self, server: Server) -> tuple[Configuration, int]:
        entries = self._entries(server)
        snapshot = server.disk.written.snapshot
        if entries and (snapshot is None or entries[-1].index > snapshot.configuration_index):
            payload = entries[-1].payload
            if payload not in self._decoded:
                self._decoded[payload] = Configuration.decode(payload)
            return self._decoded[payload], entries[-1].index
        if snapshot is not None:
            return snapshot.configuration, snapshot.configuration_index
        return Configuration(), 0

    def _own_term_committed(self, server: Server) -> bool:
        written, commit = server.disk.written, server.raft.commit_index
        return commit >= written.first_index and written.term(commit) == server.raft.term


class Invariants(Checker):
    """Combines all checkers into one observer."""

    def __init__(self, servers: dict[str, Server]) -> None:
        self.elections = ElectionSafety()
        self.committed = CommittedEntries(servers)
        self.reads = LinearizableReads(self.committed)
        self.checkers: list[Checker] = [
            DurableBeforeSend(),
            NoUnsentMessages(),
            NoWithheldOutput(),
            self.elections,
            LeaderAppendOnly(),
            LogMatching(),
            self.committed,
            StateMachineSafety(),
            MonotonicState(),
            ConfigurationSafety(),
            self.reads,
        ]

    def before_send(self, server: Server, messages: Sequence[Message]) -> None:
        """Forward to all checkers."""
        for checker in self.checkers:
            checker.before_send(server, messages)

    def ready(self, server: Server, ready: Ready) -> None:
        """Forward to all checkers."""
        for checker in self.checkers:
            checker.ready(server, ready)

    def applied(self, server: Server, entry: Entry) -> None:
        """Forward to all checkers."""
        for checker in self.checkers:
            checker.applied(server, entry)

    def changed(self, server: Server) -> None:
        """Forward to all checkers."""
        for checker in self.checkers:
            checker.changed(server)
