"""Leader election: timers, vote requests and vote counting.

Implements §5.2 and §5.4.1, with a pre-vote (thesis §9.6) before each election. This module owns the
timers and the tally; all other state belongs to :class:`Raft`.

Early campaigns
===============

The election timeout is random in [n, 2n) ticks, but a member withholds its vote for only n ticks.
If the caller reports that the leader is unreachable, the member skips the random part: it starts a
pre-vote after n ticks, and repeats it on each tick for a short time, because the other voters may
have received the leader's last message a little later. Instead of randomness, a tie-break prevents
split votes: such a member withdraws when it grants a pre-vote to a rival with a longer log, or with
the same log and a lower ID.

An early campaign is one that the random timeout could also have started, so it is always safe.

Immediate campaigns
===================

Withholding a vote protects a working leader from one confused member, and it protects the leader's
lease. A member that finds the leader unreachable keeps only the second duty, which lasts n ticks
from the last message that did not waive the lease (:mod:`.reads`). Without such a message, it votes
and starts its early campaign at once. This is safe whatever the caller reports, and the pre-vote
still needs a majority that has lost the leader. Clusters with a witness always wait.

The report may be a false alarm, which clients should not notice and the caller can withdraw. The
member therefore remains a follower of its leader during these pre-votes, until it wins one, the
term changes, or the n ticks have passed.

Members lose the leader at slightly different times. Each keeps the pre-vote requests that it has
just ignored, and responds to them first. If it grants one, it does not become a rival. It only
pauses its own campaign, because the other member may fail too.

The witness
===========

A pre-vote asks the witness, with a read, if its vote would complete a quorum and the other voters
have had a heartbeat interval to respond. The election asks if the witness decided the pre-vote. A
leadership transfer has no pre-vote, so its election may ask too, under the same two conditions as a
pre-vote. No other election asks, so an outage of the witness cannot delay it.

A voter that rejects a pre-vote has a better log, and gets some time to win instead. The witness
cannot tell if the candidate's data directory is an older copy, but that voter can.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.raft.candidacy import VoteTally
from anchor.raft.interface import Role
from anchor.raft.messages import FreeSpace, RequestVote, RequestVoteResponse, TimeoutNow
from anchor.raft.witness.client import WitnessState

if TYPE_CHECKING:
    import random

    from anchor.raft.raft import Raft
    from anchor.raft.witness.record import WitnessRecord


_NEVER = 1 << 40  # ticks
_IGNORED_REQUEST_TICKS = 2  # an older request is obsolete: its sender would have repeated it
_TIMEOUTS_FOR_A_BETTER_LOG = 10  # then the witness may outvote a member that does not campaign


class Elections:
    """The election timer and voting rules of one member, in any role."""

    def __init__(self, core: Raft, rng: random.Random) -> None:
        self._core = core
        self._options = core.options
        self._rng = rng
        self._tally = VoteTally()
        self._elapsed_ticks = 0
        self._timeout_ticks = 0
        self._witness_delay_ticks = 0  # from the start of the timer
        self._early_attempts = 0  # the early pre-votes that remain
        self._pause_ticks = 0  # until they continue
        self._has_lost_leader = False
        self._pre_votes_as_follower = False
        self.is_transfer = False  # whether a leadership transfer started the last own election
        self._ignored: dict[str, tuple[int, RequestVote]] = {}  # by voter, with the arrival tick
        self.leader_contact_ticks = 0  # when the last message from a leader arrived
        self.start_timer()
        # Leader stickiness (§6, thesis §4.2.3): for one election timeout after a message from a
        # leader, a member votes for no candidate, not even itself, regardless of term. Leases
        # depend on this (§6.4.1). A restarted member may have received such a message just before
        # it stopped, so it waits too.
        self._sticky_ticks = self._options.election_timeout_ticks if core.term else 0
        self._lease_ticks = self._sticky_ticks  # the part on which a lease may depend

    @property
    def _withholding_ticks(self) -> int:
        return self._lease_ticks if self._has_lost_leader else self._sticky_ticks

    @property
    def _is_immediate(self) -> bool:
        """Whether this member may vote only because it has lost a leader that has no lease."""
        return self._sticky_ticks > 0 and not self._withholding_ticks

    @property
    def _is_pre_voting(self) -> bool:
        if self._core.leader_id is None:
            return self._core.role is Role.PRE_CANDIDATE
        return self._pre_votes_as_follower

    def start_timer(self) -> None:
        """Restart the election timer with a random timeout, which makes split votes rare (§5.2).

        A member without disk space for commands waits twice as long, so that others campaign first.
        """
        min_ticks = self._options.election_timeout_ticks
        if self._core.free_space <= FreeSpace.VOTES_ONLY:
            min_ticks *= 2
        self._elapsed_ticks = self._early_attempts = 0
        self._pre_votes_as_follower = False
        # This runs for every message from the leader, and ``randrange`` would dominate its cost.
        self._timeout_ticks = min_ticks + int(min_ticks * self._rng.random())

    def on_leader_contact(self, *, waives_lease: bool) -> None:
        """Restart the election timer and withhold votes for one election timeout."""
        self.start_timer()
        self._has_lost_leader = False
        self._sticky_ticks = self._options.election_timeout_ticks
        if not waives_lease:
            self._lease_ticks = self._sticky_ticks
        self.leader_contact_ticks = self._core.now_ticks

    def set_leader_reachable(self, *, is_reachable: bool) -> None:
        """Start, plan or cancel an early campaign. The next message from a leader cancels it."""
        core = self._core
        if core.role is Role.FOLLOWER and core.leader_id is not None:
            # Any other member needs its ordinary timeout, which clears the leader ID.
            is_eligible = core.free_space > FreeSpace.VOTES_ONLY and self._may_campaign()
            is_early = is_eligible and not is_reachable
            self._early_attempts = 2 * self._options.heartbeat_ticks if is_early else 0
            self._pause_ticks = 0
            self._pre_votes_as_follower = False
            self._has_lost_leader = not is_reachable and not core.has_witness
            if self._is_immediate:
                self._respond_to_ignored()
                if is_early and not self._pause_ticks:
                    self._try_pre_vote()

    def _respond_to_ignored(self) -> None:
        ignored, self._ignored = self._ignored, {}
        for arrival_ticks, request in ignored.values():
            if self._core.now_ticks - arrival_ticks <= _IGNORED_REQUEST_TICKS:
                self.on_request_vote(request)

    @property
    def ticks_until_election(self) -> int:
        """The ticks until this member campaigns, unless a message arrives first."""
        if self._core.role is Role.LEADER:
            return _NEVER
        if self._early_attempts:
            return max(1, self._withholding_ticks, self._pause_ticks)
        return self._timeout_ticks - self._elapsed_ticks

    def tick(self) -> None:
        """Advance the timers by one tick, and campaign on an election timeout."""
        if self._sticky_ticks:
            self._sticky_ticks -= 1
        if self._lease_ticks:
            self._lease_ticks -= 1
        core = self._core
        if core.role is Role.LEADER:
            return
        if core.role is not Role.FOLLOWER and self._needs_witness():
            core.witness.hurry()
            if core.role is Role.CANDIDATE and core.witness.state is WitnessState.OK:
                return  # the witness may be slower than an election timeout, and has its own
        self._elapsed_ticks += 1
        if self._early_attempts:
            self._tick_early_campaign()  # the random timeout keeps running, in case this fails
        elif self._elapsed_ticks >= self._timeout_ticks:
            if core.role is Role.FOLLOWER:
                # Clear the leader ID, even on a learner that cannot campaign.
                core.become_follower(core.term, None)
            self.campaign()

    def _tick_early_campaign(self) -> None:
        if self._pause_ticks:
            self._pause_ticks -= 1
        if self._withholding_ticks or self._pause_ticks:
            return
        if not self._sticky_ticks:  # until then, other voters may still withhold their votes
            self._early_attempts -= 1
        self._try_pre_vote()

    def _enter_term(self, term: int) -> None:
        """Adopt the term of another member's election, which no immediate campaign may disrupt."""
        self._core.become_follower(term, None)
        self._pause_ticks = self._sticky_ticks

    def _withdraw_for(self, rival: RequestVote) -> None:
        """Pause or end an early campaign if a rival that gets this member's pre-vote should win."""
        core = self._core
        own_log = core.log.last_term, core.log.last_index
        is_better = (rival.last_log_term, rival.last_log_index) > own_log or rival.sender < core.id
        rival_ticks = 2 * self._options.heartbeat_ticks  # the time that it has to win
        if self._is_immediate:
            is_campaigning = self._is_pre_voting or core.role is Role.CANDIDATE
            if is_better or not is_campaigning:
                self._stop_counting_votes()
                self._pause_ticks = rival_ticks
        elif is_better:
            core.become_follower(core.term, None)
            self._early_attempts = 0
            self._timeout_ticks = max(self._timeout_ticks, self._elapsed_ticks + rival_ticks)

    def _stop_counting_votes(self) -> None:
        """Give up the current pre-vote or election. A follower keeps its leader."""
        self._pre_votes_as_follower = False
        self._core.become_follower(self._core.term, self._core.leader_id)

    def _shorten_timeout(self) -> None:
        """Shorten the election timeout after a rejected vote, which suggests a split vote.

        Waiting a full timeout would double the time without a leader. If another candidate does
        win, its heartbeat arrives first, or the pre-vote fails without disrupting it.
        """
        shortened = self._elapsed_ticks + self._rng.randrange(self._options.election_timeout_ticks)
        self._timeout_ticks = min(self._timeout_ticks, shortened)
        if self._is_immediate:  # resume the early campaign, whose tie-break picks one candidate
            self._early_attempts = self._pause_ticks = 2 * self._options.heartbeat_ticks

    def campaign(self) -> None:
        """Start a pre-vote, if this member is eligible and is not withholding its vote."""
        self.start_timer()
        self._try_pre_vote()

    def _try_pre_vote(self) -> None:
        core = self._core
        if core.role is Role.LEADER or not self._may_campaign():
            return
        if not self._withholding_ticks or core.configuration.is_quorum({core.id}):
            self._start_pre_vote()

    def _may_campaign(self) -> bool:
        """Return whether this member is eligible to become leader.

        A voter that an uncommitted change removes is still eligible: it may have the only log that
        can win, and must finish the change (thesis §4.2.2). Its own vote counts only in voter sets
        that include it. An unreachable member is not eligible, because peers could not forward
        requests to it.
        """
        core = self._core
        if core.is_marked_removed or core.free_space is FreeSpace.NONE or not core.is_reachable:
            return False
        if core.abstains:
            return False
        if core.has_vote_in(core.configuration):
            return True
        is_pending = core.configuration_index > core.log.commit_index
        return is_pending and core.has_vote_in(core.committed_configuration)

    def _start_pre_vote(self) -> None:
        core = self._core
        self._pre_votes_as_follower = self._is_immediate and core.leader_id is not None
        if not self._pre_votes_as_follower:
            core.become_pre_candidate()
        self._tally = VoteTally(may_ask_witness=True)
        self._witness_delay_ticks = self._options.heartbeat_ticks
        self._count_vote(core.id, granted=True)
        if self._is_pre_voting:
            self._request_votes(core.term + 1, pre_vote=True)

    def _start_election(
        self, *, leadership_transfer: bool = False, has_witness_pre_vote: bool = False
    ) -> None:
        core = self._core
        core.become_candidate()
        self.is_transfer = leadership_transfer
        self._tally = VoteTally(may_ask_witness=has_witness_pre_vote or leadership_transfer)
        self._witness_delay_ticks = 0 if has_witness_pre_vote else self._options.heartbeat_ticks
        self.start_timer()
        # The candidate's own vote counts only once it is durable, like any other.
        core.send_after_persist(RequestVoteResponse(core.term, core.id, core.id, vote_granted=True))
        self._request_votes(core.term, pre_vote=False, leadership_transfer=leadership_transfer)

    def _request_votes(
        self, term: int, *, pre_vote: bool, leadership_transfer: bool = False
    ) -> None:
        core = self._core
        configuration = core.configuration
        # A candidate requests votes only after its term and vote are durable. Otherwise it could
        # win, crash, win the same term again and write two different entries at one index. A
        # pre-vote changes no state, so it is sent immediately.
        send = core.send if pre_vote else core.send_after_persist
        for voter in sorted((configuration.voters | configuration.voters_outgoing) - {core.id}):
            send(
                RequestVote(
                    term,
                    core.id,
                    voter,
                    core.log.last_index,
                    core.log.last_term,
                    pre_vote,
                    leadership_transfer,
                    core.incarnation,
                )
            )

    def on_request_vote(self, message: RequestVote) -> None:
        """Handle RequestVote (Figure 2).

        Neither the candidate nor this member has to be in the local configuration. One of them may
        have a newer configuration, and withholding the vote could block the cluster permanently
        (thesis §4.2.2).
        """
        core = self._core
        if not message.pre_vote:
            core.peer_acks.record(message.incarnation, term=message.term)
        withholds = self._withholding_ticks > 0 or core.role is Role.LEADER
        if withholds and not message.leadership_transfer:
            if message.pre_vote and core.configuration.has_vote(message.sender):
                self._ignored[message.sender] = core.now_ticks, message
            return  # §6, thesis §4.2.3: do not disrupt a working leader or raise the term
        if message.term > core.term and not message.pre_vote:
            self._enter_term(message.term)
        up_to_date = core.log.is_up_to_date(message.last_log_index, message.last_log_term)
        if message.pre_vote:
            # A pre-vote is not binding, so the term and the vote do not change.
            granted = up_to_date and message.term > core.term
            term = message.term if granted else core.term
            if granted and self._early_attempts:
                self._withdraw_for(message)
        else:
            can_vote = core.voted_for in {None, message.sender}
            granted = up_to_date and message.term == core.term and can_vote
            term = core.term
        if granted and not message.pre_vote:
            core.vote_for(message.sender)
            self.start_timer()
        core.send_after_persist(
            RequestVoteResponse(
                term, core.id, message.sender, granted, message.pre_vote, core.incarnation
            )
        )

    def on_vote_response(self, message: RequestVoteResponse) -> None:
        """Count a response if it belongs to the current election or pre-vote (§5.2)."""
        core = self._core
        if not message.pre_vote:
            core.peer_acks.record(message.incarnation, term=message.term)
        granted_pre_vote = message.pre_vote and message.vote_granted
        if message.term > core.term and not granted_pre_vote:
            self._enter_term(message.term)
            return
        if message.pre_vote:
            expected_term = core.term + 1 if message.vote_granted else core.term
            expected = self._is_pre_voting and message.term == expected_term
        else:
            expected = core.role is Role.CANDIDATE and message.term == core.term
        if expected:
            if core.role is Role.CANDIDATE and not message.vote_granted:
                self._shorten_timeout()
            self._count_vote(message.sender, granted=message.vote_granted)

    def _count_vote(self, voter: str, *, granted: bool) -> None:
        core = self._core
        self._tally.record(voter, granted=granted)
        if not granted and core.role is Role.PRE_CANDIDATE:
            timeout_ticks = _TIMEOUTS_FOR_A_BETTER_LOG * self._options.election_timeout_ticks
            if core.now_ticks - self.leader_contact_ticks < timeout_ticks:
                self._tally.may_ask_witness = False
        if self._tally.is_won(core.configuration):
            if self._is_pre_voting:
                self._start_election()
            else:
                core.become_leader()
        elif self._tally.is_lost(core.configuration):
            self._stop_counting_votes()
        elif self._needs_witness():
            core.witness.hurry()

    def _needs_witness(self) -> bool:
        is_due = self._elapsed_ticks >= self._witness_delay_ticks
        return is_due and self._tally.needs_witness(self._core.configuration)

    def on_witness_read(self, record: WitnessRecord) -> WitnessRecord | None:
        """Ask the witness for its pre-vote or vote, if needed. Return the record with the vote."""
        core, tally = self._core, self._tally
        if core.role is Role.FOLLOWER or not self._needs_witness():
            return None
        is_pre_vote = core.role is Role.PRE_CANDIDATE
        if not record.grants_vote(
            core.term + 1 if is_pre_vote else core.term,
            core.id,
            (core.log.last_term, core.log.last_index),
            has_holder_vote=core.witness.has_holder(tally.granted),
        ):
            tally.may_ask_witness = False
            return None
        if is_pre_vote:
            self._start_election(has_witness_pre_vote=True)
            return None
        return record.with_vote(core.term, core.id)

    def on_witness_written(self, record: WitnessRecord) -> None:
        """Become the leader if the record has the vote that this election needs."""
        core = self._core
        if core.role is Role.CANDIDATE and record.term == core.term:
            core.become_leader()
            for member_id in sorted(core.progress.keys() - self._tally.granted):
                core.expect_response(member_id, 2 * self._options.heartbeat_ticks)

    def on_timeout_now(self, message: TimeoutNow) -> None:
        """Start an election without a pre-vote, for a leadership transfer (thesis §3.10)."""
        core = self._core
        if message.term < core.term or core.role is Role.LEADER:
            return
        if message.term > core.term:
            core.become_follower(message.term, message.sender)
        if self._may_campaign():
            self._start_election(leadership_transfer=True)
