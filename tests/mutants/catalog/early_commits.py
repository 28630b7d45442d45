"""Faults in the offers with which a follower commits before its leader."""

from __future__ import annotations

from dataclasses import replace

from tests.mutants import plans
from tests.mutants.mutant import Mutant, Simulated, Tested
from tests.simulation.faults.admin import ChangeMembers
from tests.simulation.faults.basic import ANY

SCENARIOS = "tests/simulation/scenarios/test_early_commits.py"
NO_QUORUM = "committed early without a quorum"
ADD_LEARNER = ChangeMembers(500, ANY, 2000, voters=("n1", "n2", "n3"), learners=("n4",))

EARLY_COMMITS = (
    Mutant(
        "offer-before-leader-fsync",
        "a leader offers entries that its own disk does not have yet",
        "raft/early_commit.py",
        "return log.persisted_index if may_offer",
        "return log.last_index if may_offer",
        Simulated(plans.EARLY_COMMITS, NO_QUORUM),
    ),
    Mutant(
        "offer-taken-before-follower-fsync",
        "a follower commits offered entries that its own disk does not have yet",
        "raft/follower.py",
        "commit_to(min(index, self._log.acknowledgeable_index))",
        "commit_to(index)",
        Simulated(plans.EARLY_COMMITS, NO_QUORUM),
    ),
    Mutant(
        "offer-with-five-voters",
        "a leader makes offers although two voters are no majority",
        "raft/early_commit.py",
        "len(voters) == VOTERS",
        "len(voters) >= VOTERS",
        Simulated(replace(plans.EARLY_COMMITS, voters=5), NO_QUORUM),
    ),
    Mutant(
        "offer-to-learner",
        "a learner counts its own disk towards a quorum",
        "raft/early_commit.py",
        "            and follower in self._recipients\n",
        "",
        Simulated(replace(plans.EARLY_COMMITS, spares=1, faults=(ADD_LEARNER,)), NO_QUORUM),
    ),
    Mutant(
        "read-ignores-offers",
        "a ReadIndex round returns the leader's commit index, although a follower is ahead",
        "raft/leader.py",
        "add_read(context, self._core.commit_bound,",
        "add_read(context, self._log.commit_index,",
        Simulated(plans.LATE_ACKNOWLEDGEMENTS, "a stale read"),
    ),
    Mutant(
        "forwarded-read-ignores-offers",
        "a follower's read gets the leader's commit index, although the other follower is ahead",
        "replica/replica.py",
        "respond(self.raft.commit_bound)",
        "respond(self.raft.commit_index)",
        Simulated(plans.LATE_ACKNOWLEDGEMENTS, "a stale read"),
    ),
    Mutant(
        "read-without-term-skips-round",
        "a leader responds to a follower's request for a round at once, with its commit index",
        "replica/replica.py",
        "self._request_read_index(respond)",
        "respond(self.raft.commit_index) if term == 0 else self._request_read_index(respond)",
        Simulated(plans.LATE_ACKNOWLEDGEMENTS, "a stale read"),
    ),
    Mutant(
        "read-round-compares-ms-with-seconds",
        "a distant follower asks for a round during any sync, so its reads take two round trips",
        "node/requests/forwarding.py",
        "1000 * self._transport.min_rtt_seconds",
        "self._transport.min_rtt_seconds",
        Tested(
            f"{SCENARIOS}::test_a_read_asks_for_no_round_while_a_sync_is_shorter_than_a_round_trip"
        ),
    ),
    Mutant(
        "lease-ignores-offers",
        "a leader serves lease reads while a follower may be ahead",
        "raft/leader.py",
        "            and self.offers.highest <= self._log.commit_index\n",
        "",
        Tested(f"{SCENARIOS}::test_lease_read_sees_an_early_commit", "a stale read"),
    ),
    Mutant(
        "read-trusts-old-bound",
        "a response from before a read counts as proof that no offer was taken",
        "raft/early_commit.py",
        "each.bound_round < round_ or ",
        "",
        Tested(f"{SCENARIOS}::test_read_sees_an_early_commit", "a stale read"),
    ),
    Mutant(
        "read-waits-for-untaken-offer",
        "reads wait for an offered entry that no follower can store",
        "raft/reads.py",
        "if may_be_taken(read_round):",
        "if read_round:",
        Tested(
            f"{SCENARIOS}::test_reads_work_while_no_follower_can_store_an_offered_entry",
            "timed out",
        ),
    ),
)
