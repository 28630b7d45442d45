"""Records a core's actions as steps of ``Raft.tla`` and ``EarlyCommit.tla``.

A subclass overrides the core's public methods and replaces it in the nodes under test. Actions that
the specification does not model are not recorded: pre-votes, heartbeats without new information,
flow control and learner status. ``witness_recording.py`` adds the steps of a witness.
"""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Iterable, Sequence
from itertools import groupby
from typing import Protocol, cast
from zlib import crc32

from anchor.fsm import StateMachine
from anchor.raft import (
    AppendEntries,
    AppendEntriesResponse,
    Configuration,
    Entry,
    EntryKind,
    InstallSnapshot,
    InstallSnapshotResponse,
    LogStorage,
    Message,
    Options,
    Proposed,
    Raft,
    Ready,
    RequestVote,
    RequestVoteResponse,
    Role,
)
from anchor.replica.replica import Log, Replica, ReplicaHost

ROLES = {Role.PRE_CANDIDATE: Role.FOLLOWER}  # a pre-vote changes no state


class Journal(Protocol):
    """Receives the recorded steps."""

    def __call__(self, by: str, action: str, **fields: object) -> None:
        """Record a step of server ``by``, before any of its effects on other servers."""


def disk_name(member_id: str, incarnation: int) -> str:
    """Return a server's name in the specification, where each incarnation is a new server."""
    return f"{member_id}/{incarnation}"


def _is_configuration(entry: Entry) -> bool:
    return entry.kind is EntryKind.CONFIGURATION


class RecordedCore(Raft):
    """A core that records its steps."""

    journal: Journal

    def __init__(
        self,
        member_id: str,
        storage: LogStorage,
        options: Options,
        rng: random.Random,
        *,
        applied_index: int = 0,
        incarnation: int = 0,
    ) -> None:
        super().__init__(
            member_id,
            storage,
            options,
            rng,
            applied_index=applied_index,
            incarnation=incarnation,
        )
        self._name = disk_name(member_id, incarnation)
        self._received: Message | None = None
        self._last = self._last_entry()
        self._pending_writes: deque[int] = deque()
        self._matched = (0, 0)  # a term, and how far the log matches that term's leader
        self._recorded_sends: set[tuple[object, ...]] = set()  # vote messages already recorded
        self._recorded_match = (0, 0)
        self._voted: dict[int, str] = {}  # by term
        self._matches: dict[str, int] = {}
        only_entry = self.log.entries(1, 1) if self.log.last_index == 1 else ()
        self._record("start", **self._state(), entries=self._describe(only_entry))

    # ----------------------------------------------------------------- recording

    def _record(self, action: str, **fields: object) -> None:
        self.journal(self._name, action, **fields)

    def _last_entry(self) -> tuple[int, int]:
        return self.log.last_index, self.log.last_term

    def _state(self) -> dict[str, object]:
        """Return the state that the specification compares with its own."""
        voted_for = self.voted_for
        return {
            "role": ROLES.get(self.role, self.role).value,
            "term": self.term,
            "voted": voted_for is not None,
            "index": self.log.last_index,
            "last": self.log.last_term,
            "commit": self.log.commit_index,
        }

    def _describe(self, entries: Iterable[Entry]) -> list[list[object]]:
        return [
            [entry.term, crc32(entry.payload, entry.kind) >> 1, *self._membership(entry)]
            for entry in entries
        ]

    def _membership(self, entry: Entry) -> list[object]:
        """Return an entry's voter sets, followed by the ID of its witness if it has one."""
        if not _is_configuration(entry):
            return [[]]
        configuration = Configuration.decode(entry.payload)
        members = configuration.members
        voter_sets = [
            sorted(disk_name(voter, members[voter].incarnation) for voter in voters)
            for voters in (configuration.voters, configuration.voters_outgoing)
            if voters
        ]
        return [voter_sets, configuration.witness.id] if configuration.witness else [voter_sets]

    def _record_proposals(self) -> None:
        """Record the entries that a leader has appended since the last step."""
        if self.role is Role.LEADER and self._last_entry() != self._last:
            before, self._last = self._last[0], self._last_entry()
            grown = self.log.entries(before + 1, 1 << 40)
            # Each configuration is a separate step, checked against the previous one.
            for is_configuration, group in groupby(grown, _is_configuration):
                entries = self._describe(group)
                for step in [[each] for each in entries] if is_configuration else [entries]:
                    self._record("propose", entries=step)

    # ----------------------------------------------------------------- roles and votes

    def become_follower(self, term: int, leader_id: str | None) -> None:
        self._record_proposals()
        is_change = term > self.term or self.role in {Role.CANDIDATE, Role.LEADER}
        super().become_follower(term, leader_id)
        if is_change:
            self._record("become follower", term=term)

    def become_pre_candidate(self) -> None:
        """Start a pre-vote. For a candidate this means abandoning its election."""
        was_candidate = self.role is Role.CANDIDATE
        super().become_pre_candidate()
        if was_candidate:
            self._record("become follower", term=self.term)

    def become_candidate(self) -> None:
        self._record_proposals()
        super().become_candidate()
        self._voted[self.term] = self._name
        self._record("become candidate", term=self.term)

    def become_leader(self) -> None:
        self._matches.clear()
        self._record(self._election_action(), term=self.term)
        super().become_leader()

    def _election_action(self) -> str:
        return "become leader"

    def vote_for(self, candidate: str) -> None:
        super().vote_for(candidate)
        request = self._received
        assert isinstance(request, RequestVote)
        self._voted[self.term] = disk_name(candidate, request.incarnation)
        self._record("vote", **self._request_fields(request, self._voted[self.term]))

    @staticmethod
    def _request_fields(request: RequestVote, candidate: str) -> dict[str, object]:
        return {
            "for": candidate,
            "term": request.term,
            "index": request.last_log_index,
            "last": request.last_log_term,
        }

    # ----------------------------------------------------------------- received messages

    def step(self, message: Message) -> None:
        before, self._received = self._received, message
        try:
            self._record_received(message)
            super().step(message)
        finally:
            self._received = before

    def _record_received(self, message: Message) -> None:
        if message.term != self.term:
            return
        match message:
            case RequestVoteResponse(vote_granted=True, pre_vote=False):
                if self.role is Role.CANDIDATE:
                    voter = disk_name(message.sender, message.incarnation)
                    if message.sender == self.id:
                        voter = self._name
                        self._record_vote_sent(self.term, self._name)
                    self._record("receive vote", of=voter)
            case (
                AppendEntriesResponse(success=True, match_index=index)
                | InstallSnapshotResponse(success=True, match_index=index)
            ):
                progress = self.progress.get(message.sender)
                if progress is None or message.epoch != progress.epoch:
                    return  # it may come from a disk that was lost since, and is ignored
                member = self.configuration.members[message.sender]
                disk = disk_name(member.id, member.incarnation)
                if index > self._matches.get(disk, 0):
                    self._matches[disk] = index
                    self._record("receive ack", of=disk, index=index)

    # ----------------------------------------------------------------- the log

    def send_after_persist(self, message: Message) -> None:
        self._record_if_success(message)
        super().send_after_persist(message)

    def send(self, message: Message) -> None:
        self._record_if_success(message)
        if isinstance(message, AppendEntries) and message.durable_index:
            self._record_proposals()
            member = self.configuration.members[message.recipient]
            disk = disk_name(member.id, member.incarnation)
            self._record("offer", index=message.durable_index, **{"for": disk})
        super().send(message)

    def _record_if_success(self, message: Message) -> None:
        """Record the leader's entries as accepted if this is a success response."""
        is_success = isinstance(message, AppendEntriesResponse | InstallSnapshotResponse)
        if is_success and message.success:  # type: ignore[attr-defined]  # both have it
            self._record_accepted()

    def _record_accepted(self) -> None:
        match self._received:
            case AppendEntries(prev_log_index=before, prev_log_term=term, entries=entries):
                last = before + len(entries)
                while last > max(before, self.log.commit_index) and not self.log.matches(
                    last, entries[-1].term
                ):
                    last, entries = last - 1, entries[:-1]  # these did not fit on the disk
            case InstallSnapshot(snapshot=snapshot):
                before, term, entries = 0, 0, ()
                last = snapshot.last_included_index
            case _:
                return
        end, known = self._last_entry(), self._matched
        if end == self._last and known[0] == self.term and known[1] >= last:
            return
        self._last, self._matched = end, (self.term, last)
        self._record(
            "accept",
            before=before,
            term=term,
            entries=self._describe(entries),
            until=last,
            index=end[0],
            last=end[1],
        )

    def commit_to(self, index: int) -> None:
        if index > self.log.commit_index:
            if self.role is Role.LEADER:
                self._record_proposals()
            else:
                self._record_accepted()
            self._record(self._commit_action(index), index=index)
        super().commit_to(index)

    def _commit_action(self, index: int) -> str:
        """Name the step. A follower's commit is early unless the leader has announced it."""
        match self._received:
            case AppendEntries(commit_index=announced) if index <= announced:
                return "commit"
            case InstallSnapshot():
                return "commit"
        return "commit" if self.role is Role.LEADER else "commit early"

    def install_snapshot(self, message: InstallSnapshot) -> None:
        super().install_snapshot(message)
        self._record_accepted()
        self._record("commit", index=message.snapshot.last_included_index)

    def bootstrap(self, configuration: Configuration) -> Proposed:
        if not self.term and not self.log.last_index:
            first = Entry(1, 1, EntryKind.CONFIGURATION, configuration.encode())
            self._last = (1, 1)
            self._record("bootstrap", entries=self._describe([first]))
        return super().bootstrap(configuration)

    # ----------------------------------------------------------------- the disk

    def ready(self) -> Ready:
        self._record_proposals()
        ready = super().ready()
        if ready.must_persist:
            self._pending_writes.append(ready.number)
            self._record("write", **self._state())
        return ready

    def persisted(self, number: int) -> None:
        count = 0
        while self._pending_writes and self._pending_writes[0] <= number:
            self._pending_writes.popleft()
            count += 1
        if count:
            self._record("persist", count=count)
        super().persisted(number)

    # ----------------------------------------------------------------- sent messages

    def record_sent(self, messages: Sequence[Message]) -> None:
        """Record messages that are about to be sent."""
        for message in messages:
            match message:
                case RequestVote(pre_vote=False):
                    self._record_once("request vote", **self._request_fields(message, self._name))
                case RequestVoteResponse(vote_granted=True, pre_vote=False):
                    self._record_vote_sent(message.term, self._voted[message.term])
                case (
                    AppendEntriesResponse(success=True, match_index=index)
                    | InstallSnapshotResponse(success=True, match_index=index)
                ):
                    if index and (message.term, index) > self._recorded_match:
                        self._recorded_match = (message.term, index)
                        self._record("send ack", term=message.term, index=index)

    def _record_vote_sent(self, term: int, candidate: str) -> None:
        self._record_once("send vote", term=term, **{"for": candidate})

    def _record_once(self, action: str, **fields: object) -> None:
        if (action, *fields.values()) not in self._recorded_sends:
            self._recorded_sends.add((action, *fields.values()))
            self._record(action, **fields)


class RecordedReplica(Replica):
    """A replica that reports messages to its core at the moment they are sent."""

    def __init__(
        self, raft: Raft, log: Log, machine: StateMachine, outside: ReplicaHost, **fields: object
    ) -> None:
        assert isinstance(raft, RecordedCore)
        observed = cast("ReplicaHost", _SendObserver(raft, outside))
        super().__init__(raft, log, machine, observed, **fields)  # type: ignore[arg-type]  # as given


class _SendObserver:
    """Wraps the replica's environment to observe outgoing messages."""

    def __init__(self, core: RecordedCore, outside: ReplicaHost) -> None:
        self._core = core
        self._outside = outside

    def send(self, messages: Sequence[Message]) -> None:
        self._core.record_sent(messages)
        self._outside.send(messages)

    def __getattr__(self, name: str) -> object:
        return getattr(self._outside, name)
