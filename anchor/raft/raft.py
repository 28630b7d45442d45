"""The Raft state machine: terms, roles, message dispatch and Ready."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from types import MappingProxyType
from typing import TYPE_CHECKING

from anchor.raft.configuration import Configuration, Configurations
from anchor.raft.elections import Elections
from anchor.raft.entry import Entry, EntryKind
from anchor.raft.errors import InvalidMessage, NotLeader, NotReady
from anchor.raft.follower import Following
from anchor.raft.interface import (
    HardState,
    LogStorage,
    Options,
    Proposed,
    ReadState,
    Ready,
    Role,
)
from anchor.raft.leader import Leadership
from anchor.raft.log import Log
from anchor.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    InstallSnapshot,
    InstallSnapshotResponse,
    Message,
    RequestVote,
    RequestVoteResponse,
    Room,
    TimeoutNow,
)
from anchor.raft.peer_acks import Memory, Remembered
from anchor.raft.validation import check

if TYPE_CHECKING:
    import random
    from collections.abc import Hashable, Mapping, Sequence

    from anchor.raft.progress import Progress

NO_PROGRESS: Mapping[str, Progress] = MappingProxyType({})


@dataclass(slots=True)
class Write:
    """A Ready that is being persisted, with the member's own messages to deliver afterwards."""

    number: int
    term: int
    to_itself: list[Message]


class Raft:
    """The Raft state of one member. See :mod:`anchor.raft` for how to drive it."""

    def __init__(  # noqa: PLR0913 - identity, storage, options and restart state
        self,
        member_id: str,
        storage: LogStorage,
        options: Options,
        rng: random.Random,
        *,
        applied_index: int = 0,
        incarnation: int = 0,
    ) -> None:
        """``incarnation`` identifies the data directory, or is 0 if incarnations are not used."""
        self.id = member_id
        self.incarnation = incarnation
        self.options = options
        hard_state = storage.hard_state()
        self.term = hard_state.term
        self.voted_for = hard_state.voted_for
        self.role = Role.FOLLOWER
        self.leader_id: str | None = None
        self.now_ticks = 0
        self.log = Log(storage, applied_index, options.max_log_cache_bytes)
        self.room = Room.PLENTY
        self.is_reachable = True
        self.is_eager = False
        self.is_sparing = False
        self.rejects_proposals = False  # set by the caller; configuration changes still pass
        self._was_member = False
        self.is_told_removed = False
        self._configurations = self._load_configurations(storage)
        self._note_configurations()
        self.memory = Memory()
        self._following = Following(self)
        self._leadership: Leadership | None = None
        self._elections = Elections(self, rng)
        self._number = 0
        self._writes: deque[Write] = deque()
        self._hard_state = hard_state  # the last one returned in a Ready
        self._durable_term = hard_state.term
        self._snapshot: InstallSnapshot | None = None
        self._messages: list[Message] = []
        self._promises: list[Message] = []  # sent only after the next fsync
        self._confirmed_reads: list[ReadState] = []
        self._aborted_reads: list[Hashable] = []
        self._reported: tuple[Role, int, str | None] = (self.role, self.term, self.leader_id)

    def _load_configurations(self, storage: LogStorage) -> Configurations:
        base, base_index = Configuration(), 0
        snapshot = storage.snapshot()
        if snapshot is not None:
            base, base_index = snapshot.configuration, snapshot.configuration_index
            self.log.commit_to(snapshot.last_included_index)
        configurations = Configurations(base, base_index)
        self._was_member = self.is_in(base)
        for entry in storage.configuration_entries():
            if entry.index > base_index:
                configurations.append(entry.index, Configuration.decode(entry.payload))
            if entry.index <= self.log.commit_index:
                self._was_member |= self.is_in(configurations.in_force)
        configurations.commit(self.log.commit_index)
        return configurations

    def _note_configurations(self) -> None:
        """Copy the configurations to plain attributes, which every message and request reads."""
        known = self._configurations
        self.configuration = known.in_force  # the newest in the log, committed or not (§6)
        self.configuration_index = known.in_force_index
        self.committed_configuration = known.committed

    # ----------------------------------------------------------------- queries

    @property
    def commit_index(self) -> int:
        """The highest index known to be committed."""
        return self.log.commit_index

    @property
    def last_applied(self) -> int:
        """The highest index that the state machine has reported as applied."""
        return self.log.applied_index

    @property
    def last_log_index(self) -> int:
        """The index of the last log entry, durable or not."""
        return self.log.last_index

    @property
    def progress(self) -> Mapping[str, Progress]:
        """The replication progress of each other member. Empty unless this is the leader."""
        return self._leadership.progress if self._leadership else NO_PROGRESS

    @property
    def transferring_to(self) -> str | None:
        """The target of the leadership transfer in progress, if any."""
        return self._leadership.transferring_to if self._leadership else None

    def cluster_speaks(self, protocol_version: int) -> bool:
        """Return whether the committed cluster protocol is at least ``protocol_version``."""
        return self.committed_configuration.protocol_version >= protocol_version

    def has_vote_in(self, configuration: Configuration) -> bool:
        """Return whether this member, with its current incarnation, is a voter in a configuration.

        A member that replaces a lost disk receives old configurations that list its predecessor.
        """
        return self.is_in(configuration) and configuration.has_vote(self.id)

    def is_in(self, configuration: Configuration) -> bool:
        """Return whether a configuration lists this member with its current incarnation."""
        return configuration.has_disk(self.id, self.incarnation)

    @property
    def is_learner(self) -> bool:
        """Whether this member is a learner."""
        return self.id in self.configuration.learners

    @property
    def is_removed(self) -> bool:
        """Whether this node was a member and a committed configuration has removed it."""
        return self.is_told_removed or (
            self._was_member
            and self.id not in self.committed_configuration.members
            and self.id not in self.configuration.members
        )

    def remembered(self, incarnation: int) -> Remembered:
        """Return the latest state that an incarnation has acknowledged to this member."""
        if self._leadership is not None:
            self._leadership.remember()
        return self.memory.of(incarnation)

    def take_denied(self) -> dict[str, int]:
        """Return and clear, by member ID, the acknowledged indexes that followers have lost."""
        return {} if self._leadership is None else self._leadership.take_denied()

    def holders_of(self, index: int) -> list[int]:
        """Return the incarnations of the followers that have ``index``. Empty unless leader."""
        return [] if self._leadership is None else self._leadership.holders_of(index)

    def lease_valid(self) -> bool:
        """Return whether reads may be served without a quorum round; see duty 7."""
        return self._leadership is not None and self._leadership.lease_valid()

    @property
    def is_whole_cluster(self) -> bool:
        """Whether this is the only member and has committed in its term, so reads are local."""
        members, leadership = self.configuration.members, self._leadership
        return (
            len(members) == 1
            and self.id in members  # false for a leader that is being removed
            and leadership is not None
            and leadership.has_committed_in_term
        )

    # ----------------------------------------------------------------- inputs

    def tick(self, elapsed_ticks: int = 1) -> None:
        """Advance the clock by ``elapsed_ticks``.

        The timers advance by at most one heartbeat interval, because a paused process could not
        have received messages.
        """
        self.now_ticks += elapsed_ticks
        for _ in range(min(elapsed_ticks, self.options.heartbeat_ticks)):
            leadership = self._leadership
            self._elections.tick()
            if leadership is not None:
                leadership.tick()

    @property
    def patience_ticks(self) -> int:
        """The ticks until this member campaigns unless a message arrives. Huge on the leader."""
        return self._elections.patience_ticks

    def campaign(self) -> None:
        """Start a pre-vote, if this member is eligible and is not withholding its vote."""
        self._elections.campaign()

    def propose(self, payloads: Sequence[bytes], *, takes_space: bool = True) -> Proposed:
        """Append one entry per payload. ``takes_space`` is whether they may grow the state.

        Raises NotLeader, NotReady, TransferInProgress, NoSpace or Overloaded.
        """
        leadership = self._lead()
        if self.rejects_proposals:
            raise NotReady("the cluster does not have its initial voters yet")
        return leadership.propose(payloads, Room.PLENTY if takes_space else Room.LITTLE)

    def propose_configuration(self, target: Configuration) -> Proposed:
        """Change the membership to ``target``, through a joint configuration where needed.

        Raises NotLeader, TransferInProgress, ChangeInProgress, NotReady, InvalidConfiguration.
        """
        return self._lead().propose_configuration(target)

    def read_index(self, context: Hashable) -> None:
        """Request a ReadIndex, which is returned in ``Ready.reads``. Raises NotLeader."""
        self._lead().read_index(context)

    def want_commit(self, member_id: str, index: int) -> None:
        """Notify a member as soon as ``index`` is committed. Ignored unless this is the leader."""
        if self._leadership is not None:
            self._leadership.want_commit(member_id, index)

    def transfer_leadership(self, member_id: str) -> None:
        """Start a leadership transfer. Raises NotLeader, UnknownMember or TransferInProgress."""
        self._lead().transfer_to(member_id)

    def set_room(self, room: Room) -> None:
        """Report the level of free disk space; see duty 8."""
        self.room = room

    def set_reachable(self, is_reachable: bool) -> None:  # noqa: FBT001 - a setter
        """Report whether peers can connect to this member; see duty 10."""
        self.is_reachable = is_reachable

    def set_eager(self, is_eager: bool) -> None:  # noqa: FBT001 - a setter
        """Set whether the leader should send each commit index immediately; see duty 11."""
        self.is_eager = is_eager

    def set_sparing(self, is_sparing: bool) -> None:  # noqa: FBT001 - one fact
        """Whether members share a machine; see duty 12 of the manual."""
        self.is_sparing = is_sparing

    def found(self, configuration: Configuration) -> Proposed:
        """Create a cluster by appending its first configuration as entry 1 of term 1.

        Raises NotReady if the member has a term or a log, since it then belongs to a cluster.
        """
        if self.term or self.log.last_index:
            raise NotReady("only a member without Raft state can bootstrap a cluster")
        configuration.validate()
        self.become_follower(1, None)
        self.log.append([Entry(1, 1, EntryKind.CONFIGURATION, configuration.encode())])
        self.put_into_force(1, configuration)
        self._elections.start_timer()
        return Proposed(1, 1, 1)

    def told_removed(self) -> None:
        """Record that the caller has proof of this member's committed removal.

        A member that was offline during its removal never receives that entry. It stops campaigning
        until a leader contacts it, which shows that it is a member again. A leader ignores this
        call, because its own configuration is current.
        """
        if self._leadership is None:
            self.is_told_removed = True
            self.become_follower(self.term, None)

    def step_down(self) -> None:
        """Become a follower if this member is the leader."""
        if self._leadership is not None:
            self.become_follower(self.term, None)

    def disconnected(self, member_id: str) -> None:
        """Report that the connection to a member broke, so in-flight messages may be lost."""
        if self._leadership is not None:
            self._leadership.disconnected(member_id)

    def snapshot_sent(self, member_id: str, success: bool) -> None:  # noqa: FBT001 - a single flag
        """Report whether the snapshot transfer to a member completed."""
        if self._leadership is not None:
            self._leadership.snapshot_sent(member_id, success=success)

    def applied(self, index: int) -> None:
        """Report that the state machine has applied ``index``."""
        self.log.applied(index)

    def persisted(self, number: int) -> None:
        """Report that all Readys up to ``number`` are durable."""
        self.log.persisted(number)
        while self._writes and self._writes[0].number <= number:
            write = self._writes.popleft()
            self._durable_term = write.term
            for message in write.to_itself:
                self.step(message)
        if self._leadership is not None:
            self._leadership.advance_commit()

    def _lead(self) -> Leadership:
        if self._leadership is None:
            raise NotLeader(self.leader_id)
        return self._leadership

    # ----------------------------------------------------------------- roles

    def become_follower(self, term: int, leader_id: str | None) -> None:
        """Become a follower of ``leader_id``, or of no leader yet if it is None (§5.2)."""
        if self._leadership is not None:
            self._leadership.remember()
            self._aborted_reads += self._leadership.abort()
            self._leadership = None
            self._elections.start_timer()
        # Otherwise the timer keeps running: only a leader's message or a granted vote resets it.
        if term > self.term:
            self.term = term
            self.voted_for = None
        self.role = Role.FOLLOWER
        self.leader_id = leader_id

    def become_pre_candidate(self) -> None:
        """Enter the pre-vote phase, which does not change the term (thesis §9.6)."""
        self.role = Role.PRE_CANDIDATE
        self.leader_id = None

    def become_candidate(self) -> None:
        """Increment the term and vote for this member (§5.2)."""
        self.role = Role.CANDIDATE
        self.leader_id = None
        self.term += 1
        self.voted_for = self.id

    def become_leader(self) -> None:
        """Become the leader after winning an election (§5.2)."""
        self.role = Role.LEADER
        self.leader_id = self.id
        self._leadership = Leadership(self)
        self._leadership.take_office()

    # ----------------------------------------------------------------- messages

    def send(self, message: Message) -> None:
        """Queue a message for the next Ready, to be sent without waiting for an fsync."""
        self._messages.append(message)

    def step(self, message: Message) -> None:
        """Process a received message. Raises InvalidMessage without changing any state."""
        check(message, self.term)
        match message:
            case AppendEntries():
                self._following.on_append_entries(message)
            case AppendEntriesResponse():
                if (leadership := self._led_in(message)) is not None:
                    leadership.on_append_response(message)
            case RequestVote():
                self._elections.on_request_vote(message)
            case RequestVoteResponse():
                self._elections.on_vote_response(message)
            case InstallSnapshot():
                self._following.on_install_snapshot(message)
            case InstallSnapshotResponse():
                if (leadership := self._led_in(message)) is not None:
                    leadership.on_snapshot_response(message)
            case TimeoutNow():
                self._elections.on_timeout_now(message)
            case _:
                raise InvalidMessage(f"{message.sender}: unknown message {type(message).__name__}")

    def _led_in(self, message: Message) -> Leadership | None:
        """Return the leader state if a response is for this term. Step down on a higher (§5.1)."""
        if message.term > self.term:
            self.become_follower(message.term, None)
        return self._leadership if message.term == self.term else None

    # ----------------------------------------------------------------- used by the role classes

    def vote_for(self, candidate: str) -> None:
        """Record this term's only vote (§5.2)."""
        self.voted_for = candidate

    def answer_reads(self, reads: Sequence[ReadState]) -> None:
        """Queue reads that a quorum has confirmed for the next Ready."""
        self._confirmed_reads += reads

    def promise(self, message: Message) -> None:
        """Queue a message to be sent once all earlier state changes are durable."""
        self._promises.append(message)

    @property
    def durable_term(self) -> int:
        """The highest term that has been persisted."""
        return self._durable_term

    def follow(self, message: Message) -> None:
        """Accept the sender as the leader of the message's term (§5.2)."""
        if message.term > self.term or self.role is not Role.FOLLOWER:
            self.become_follower(message.term, message.sender)
        self.leader_id = message.sender
        self.is_told_removed = False
        self._elections.heard_leader()

    def put_into_force(self, index: int, configuration: Configuration) -> None:
        """Make an appended configuration take effect, before it is committed (§6)."""
        self._configurations.append(index, configuration)
        self._note_configurations()
        if self._leadership is not None:
            self._leadership.configuration_changed()

    def truncate(self, index: int) -> None:
        """Drop the entries from ``index`` on, which conflict with the leader's log (§5.3)."""
        self.log.truncate(index)
        self._configurations.truncate(index)
        self._note_configurations()

    def commit_to(self, index: int) -> None:
        """Raise the commit index to ``index``, if it is lower."""
        if not self.log.commit_to(index):
            return
        if self.configuration is not self.committed_configuration:
            # Check each one: after a restart, the configurations that add and remove this member
            # may be committed in the same step.
            for configuration in self._configurations.commit(index):
                self._was_member |= self.is_in(configuration)
            self._note_configurations()
        if self._leadership is not None:
            self._leadership.committed()

    def install(self, message: InstallSnapshot) -> None:
        """Replace the log and the configuration with those of a snapshot (§7)."""
        snapshot = message.snapshot
        self._snapshot = message
        self.log.restore(snapshot)
        self._configurations = Configurations(snapshot.configuration, snapshot.configuration_index)
        self._note_configurations()
        self._was_member |= self.is_in(snapshot.configuration)

    # ----------------------------------------------------------------- Ready

    def has_ready(self) -> bool:
        """Return whether ``ready`` has work for the caller.

        On a leader, this queues due appends.
        """
        leadership, hard_state = self._leadership, self._hard_state
        if leadership is not None and leadership.may_owe:
            leadership.replicate()
        return bool(
            self._messages
            or self._promises
            or self.log.has_news
            or self._confirmed_reads
            or self._aborted_reads
            or self._snapshot is not None
            or self.term != hard_state.term
            or self.voted_for != hard_state.voted_for
            or self._reported != (self.role, self.term, self.leader_id)
        )

    def ready(self) -> Ready:
        """Return the pending work. Call ``has_ready`` first; see :mod:`anchor.raft` for duties."""
        self._number += 1
        ready, hard_state = Ready(self._number), self._hard_state
        ready.reads, self._confirmed_reads = self._confirmed_reads, []
        ready.aborted_reads, self._aborted_reads = self._aborted_reads, []
        ready.messages, self._messages = self._messages, []
        if self.term != hard_state.term or self.voted_for != hard_state.voted_for:
            self._hard_state = ready.hard_state = HardState(self.term, self.voted_for)
        ready.entries = self.log.take_unwritten()
        ready.snapshot, self._snapshot = self._snapshot, None
        self._take_promises(ready)
        ready.committed = self.log.take_committed(self.options.max_committed_bytes)
        reported = (self.role, self.term, self.leader_id)
        ready.role_changed, self._reported = reported != self._reported, reported
        return ready

    def _take_promises(self, ready: Ready) -> None:
        promises: list[Message] = self._promises
        to_itself: list[Message] = []
        to_others: list[Message] = []
        if promises:
            self._promises = []
            for message in promises:
                (to_itself if message.recipient == self.id else to_others).append(message)
        ready.must_persist = bool(
            ready.entries
            or ready.hard_state
            or ready.snapshot
            # The state that these messages acknowledge may be in an earlier, unfinished write.
            or (promises and self._writes)
        )
        if ready.must_persist:
            ready.messages_after_persist = to_others
            self._writes.append(Write(ready.number, self.term, to_itself))
            self.log.writing(ready.number)
        else:
            ready.messages += to_others
