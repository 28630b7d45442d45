"""Faults that cause stale or incomplete reads."""

from __future__ import annotations

from tests.mutants import plans
from tests.mutants.mutant import Mutant, Simulated, Tested

READS = (
    Mutant(
        "read-without-quorum",
        "a leader serves reads without confirming its leadership (thesis §6.4)",
        "raft/leader.py",
        "round_ = self._quorum_value(self._acked_round_of)",
        "round_ = self._rounds.current",
        Simulated(plans.SLOW_CLOCK, "a stale read"),
    ),
    Mutant(
        "forwarded-read-without-quorum",
        "a leader serves a follower's ReadIndex without confirming its leadership",
        "replica/replica.py",
        "if self.raft.is_confirmed_by(member_id, term) or (lease and self._use_lease()):",
        "if self.raft.leader_id == self.raft.id:",
        Simulated(plans.SLOW_CLOCK, "a stale read"),
    ),
    Mutant(
        "forwarded-read-of-another-term",
        "a deposed leader counts a request from a later term as a confirmation",
        "raft/raft.py",
        "            and term == self.term\n",
        "",
        Tested("tests/raft/test_paper_reads.py::test_a_request_confirms_only_its_own_term"),
    ),
    Mutant(
        "read-before-first-commit",
        "a new leader serves reads before committing in its term (thesis §6.4; pitfall 11)",
        "raft/leader.py",
        "if not self.has_committed_in_term:\n            self._rounds.defer",
        "if self.first_index < 0:\n            self._rounds.defer",
        Tested(
            "tests/simulation/scenarios/test_reads.py"
            "::test_new_leader_serves_no_read_before_committing_in_its_term",
            "a stale read",
        ),
    ),
    Mutant(
        "read-joins-old-round",
        "a read is confirmed by a round that started before it (thesis §6.4)",
        "raft/reads.py",
        "        self.begin(now_ticks)\n",
        "",
        Tested("tests/raft/test_paper_reads.py::test_responses_to_earlier_rounds_confirm_nothing"),
    ),
    Mutant(
        "read-before-applied",
        "a read is served before its index is applied (thesis §6.4)",
        "replica/reads.py",
        "if index <= applied_index:\n            for waiter in request.waiters:",
        "if index >= 0:\n            for waiter in request.waiters:",
        Simulated(plans.SLOW_LEADER, "a stale read"),
    ),
    Mutant(
        "lease-before-applied",
        "a lease read is served before the commit index is applied",
        "replica/replica.py",
        " and self.machine.applied_index >= raft.log.commit_index",
        "",
        Simulated(plans.SLOW_LEADER, "a stale read"),
    ),
    Mutant(
        "lease-never-expires",
        "the leader lease never expires (thesis §6.4.1)",
        "raft/reads.py",
        "return start is not None and now_ticks < start + lease_ticks",
        "return start is not None",
        Simulated(plans.DEPOSED, "a stale lease"),
    ),
    Mutant(
        "lease-outlives-pause",
        "a paused leader does not notice that its lease has expired (pitfall 12)",
        "raft/raft.py",
        "self.now_ticks += elapsed_ticks",
        "self.now_ticks += 1",
        Simulated(plans.PAUSED_LEADERS, "a stale read"),
    ),
    Mutant(
        "forwarded-lease-outlives-pause",
        "a paused leader checks its lease for a follower by the clock from before the pause",
        "node/peer_handler.py",
        "        if request.lease:\n            node.loop.advance_clock()\n",
        "",
        Tested(
            "tests/simulation/scenarios/test_reads.py"
            "::test_paused_leader_uses_no_expired_lease_for_a_forwarded_read",
            "a stale read",
        ),
    ),
    Mutant(
        "lease-outlives-transfer",
        "a leader serves lease reads during a leadership transfer (pitfall 12)",
        "raft/leader.py",
        "            and self.transferring_to is None\n"
        "            and not self._timeout_now_sent\n",
        "",
        Simulated(plans.ONE_WAY_TRANSFERS, "a stale lease"),
    ),
    Mutant(
        "votes-against-lease",
        "members vote right after a heartbeat, on which the leader's lease depends (pitfall 12)",
        "raft/elections.py",
        "withholds = self._withholding_ticks > 0 or core.role is Role.LEADER",
        "withholds = core.role is Role.LEADER",
        Simulated(plans.BRIDGED, "a stale lease"),
    ),
    Mutant(
        "restarted-votes-against-lease",
        "a restarted member votes immediately, although a lease may depend on it (pitfall 12)",
        "raft/elections.py",
        "self._options.election_timeout_ticks if core.term else 0",
        "0",
        Tested(
            "tests/raft/test_pitfalls_reads.py"
            "::test_pitfall_12_a_restarted_voter_withholds_its_vote_for_one_timeout"
        ),
    ),
    Mutant(
        "truncated-jobs-not-reported",
        "the search of the jobs stops at its limit, and claims to be complete",
        "api/kv/jobs.py",
        "self.is_truncated = index.end is not None",
        "self.is_truncated = False",
        Tested(
            "tests/api/admin/test_search_stories.py"
            "::test_every_view_reports_an_exceeded_limit[jobs]",
            "a truncated search is not reported",
        ),
    ),
    Mutant(
        "replacement-from-a-later-revision",
        "the states of a service mix two revisions, and hide an outage",
        "api/kv/service_states.py",
        " or each.revision > self.revision",
        "",
        Tested(
            "tests/api/kv/test_service_states.py"
            "::test_an_instance_that_starts_during_a_request_replaces_none_in_its_response"
        ),
    ),
    Mutant(
        "healthy-instance-marked-as-replaced",
        "a tool shows an instance as replaced that was healthy at the revision of its list",
        "agent/discovery/replaced.py",
        "if each.state == LOST and states.get",
        "if states.get",
        Tested(
            "tests/agent/discovery/test_states.py"
            "::test_only_an_instance_that_was_read_as_lost_is_marked_as_replaced"
        ),
    ),
)
