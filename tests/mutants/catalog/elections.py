"""Faults in leader election."""

from __future__ import annotations

from tests.mutants import plans
from tests.mutants.mutant import Mutant, Simulated, Tested

ELECTIONS = (
    Mutant(
        "vote-before-sync",
        "a vote is sent before it is durable, so a crash allows a second one (Figure 2; pitfall 3)",
        "raft/elections.py",
        "core.send_after_persist(\n            RequestVoteResponse(",
        "core.send(\n            RequestVoteResponse(",
        Simulated(plans.CRASHING_LEADERS, "sent before durable"),
    ),
    Mutant(
        "candidacy-before-sync",
        "a candidate requests votes before its own is durable (Figure 2; pitfall 3)",
        "raft/elections.py",
        "send = core.send if pre_vote else core.send_after_persist",
        "send = core.send",
        Simulated(plans.CRASHING_LEADERS, "sent before durable"),
    ),
    Mutant(
        "two-votes",
        "a member grants more than one vote in a term (§5.2)",
        "raft/elections.py",
        "can_vote = core.voted_for in {None, message.sender}",
        "can_vote = True",
        Simulated(plans.CRASHING_LEADERS, "a vote was changed"),
    ),
    Mutant(
        "vote-lost-on-restart",
        "a restarted member does not load its vote (Figure 2: persistent state)",
        "raft/raft.py",
        "self.voted_for = hard_state.voted_for",
        "self.voted_for = None",
        Simulated(plans.CRASHING_LEADERS, "a vote was changed"),
    ),
    Mutant(
        "any-log-wins",
        "members vote for candidates that lack committed entries (§5.4.1)",
        "raft/log.py",
        "return (last_term, last_index) >= (self.last_term, self.last_index)",
        "return True",
        Simulated(plans.DEPOSED, "a leader lacks a committed entry"),
    ),
    Mutant(
        "no-pre-vote",
        "a rejoining member deposes a working leader (thesis §9.6; pitfall 6)",
        "raft/elections.py",
        "            self._start_pre_vote()\n",
        "            self._start_election()\n",
        Tested(
            "tests/simulation/scenarios/test_elections.py"
            "::test_returning_member_does_not_depose_the_leader",
            "scenario condition timed out",
        ),
    ),
    Mutant(
        "no-check-quorum",
        "a leader without a quorum does not step down (thesis §6.2; pitfall 6)",
        "raft/leader.py",
        "            self._core.step_down()\n            return\n",
        "            return\n",
        Tested(
            "tests/simulation/scenarios/test_elections.py"
            "::test_leader_that_receives_nothing_steps_down",
            "scenario condition timed out",
        ),
    ),
    Mutant(
        "learner-withholds-vote",
        "a learner that is unaware of its promotion does not vote (pitfall 8)",
        "raft/elections.py",
        "        withholds = self._withholding_ticks > 0 or core.role is Role.LEADER\n",
        "        withholds = self._withholding_ticks > 0 or core.is_learner\n",
        Tested(
            "tests/simulation/scenarios/test_membership.py"
            "::test_promoted_learner_votes_before_it_learns_of_its_promotion",
            "scenario condition timed out",
        ),
    ),
    Mutant(
        "unreachable-member-leads",
        "an unreachable member becomes leader, so peers cannot forward writes to it",
        "raft/elections.py",
        " or not core.is_reachable:",
        ":",
        Tested(
            "tests/raft/test_bootstrap_and_removal.py"
            "::test_an_unreachable_member_votes_but_does_not_campaign"
        ),
    ),
)
