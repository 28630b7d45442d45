"""Faults in the detection of rolled-back data directories."""

from __future__ import annotations

from tests.mutants import plans
from tests.mutants.mutant import Mutant, Simulated, Tested

STALE_DIRECTORIES = (
    Mutant(
        "lost-term-undetected",
        "a member that lost a term, and its vote in it, participates",
        "raft/peer_acks.py",
        "term < self.term\n            or",
        "False\n            or",
        Tested("tests/raft/test_peer_acks.py::test_a_disk_without_the_acknowledged_state_is_stale"),
    ),
    Mutant(
        "lost-acknowledgement-undetected",
        "a member that lost entries it acknowledged in this term participates",
        "raft/peer_acks.py",
        "last_log_index < self.match_index",
        "last_log_index < 0",
        Tested("tests/raft/test_peer_acks.py::test_a_disk_without_the_acknowledged_state_is_stale"),
    ),
    Mutant(
        "lost-commit-undetected",
        "a member that lost a committed entry participates if its term is newer",
        "raft/peer_acks.py",
        "last_log_index < self.committed_index",
        "last_log_index < 0",
        Tested("tests/raft/test_peer_acks.py::test_a_disk_without_the_acknowledged_state_is_stale"),
    ),
    Mutant(
        "truncation-taken-for-rollback",
        "a member whose entry a later leader truncated is reported as stale",
        "raft/peer_acks.py",
        "(term == self.term and last_log_index < self.match_index)",
        "(term >= self.term and last_log_index < self.match_index)",
        Tested(
            "tests/raft/test_peer_acks.py::test_a_disk_with_the_acknowledged_state_is_not_stale"
        ),
    ),
    Mutant(
        "acknowledged-is-committed",
        "acknowledged entries are recorded as if they were committed",
        "raft/leader.py",
        "committed_index=min(progress.match_index, commit_index)",
        "committed_index=max(progress.match_index, commit_index)",
        Simulated(plans.DEPOSED, "false rollback report"),
    ),
    Mutant(
        "acks-lost-on-step-down",
        "a leader that steps down discards what its followers acknowledged",
        "raft/raft.py",
        "self._leader.record_acks()\n            self.abort_reads",
        "self.abort_reads",
        Tested(
            "tests/raft/test_peer_acks.py"
            "::test_a_former_leader_keeps_the_acknowledged_and_committed_indexes"
        ),
    ),
    Mutant(
        "vote-not-recorded",
        "a candidate does not record the incarnations that voted",
        "raft/elections.py",
        "core.peer_acks.record(message.incarnation, term=message.term)\n        granted_pre_vote",
        "pass\n        granted_pre_vote",
        Tested(
            "tests/raft/test_peer_acks.py"
            "::test_votes_and_vote_requests_are_recorded_but_pre_votes_are_not"
        ),
    ),
    Mutant(
        "lost-entries-count",
        "a leader keeps counting entries that a follower has lost (§5.3)",
        "raft/progress.py",
        "self.match_index = self.confirmed_index = 0",
        "self.confirmed_index = 0",
        Tested(
            "tests/raft/test_peer_acks.py"
            "::test_entries_lost_by_a_rollback_do_not_count_towards_a_quorum",
            "committed without a quorum",
        ),
    ),
    Mutant(
        "transfer-without-probe",
        "leadership is transferred to a reconnected member based on its old match index",
        "raft/leader.py",
        "if progress.state is ProgressState.REPLICATE:\n            self._timeout_now_sent",
        "if progress.epoch:\n            self._timeout_now_sent",
        Tested(
            "tests/raft/test_peer_acks.py"
            "::test_a_reconnected_transfer_target_is_probed_before_timeout_now",
            "a leader lacks a committed entry",
        ),
    ),
    Mutant(
        "acks-not-shared",
        "only the leader knows which incarnations have an entry, and it may fail",
        "node/membership/corruption_check.py",
        "self._raft.peer_acks.record(incarnation, committed_index=request.applied_index)",
        "pass",
        Tested(
            "tests/node/membership/test_corruption_check.py"
            "::test_follower_records_which_disks_hold_the_compared_entry"
        ),
    ),
    Mutant(
        "stale-directory-restarts",
        "a data directory found to be stale is accepted at the next start",
        "storage/log/stable.py",
        'fields["forgotten"] = identity.lost_state',
        "pass",
        Tested(
            "tests/node/membership/test_stale_directory.py"
            "::test_stale_directory_is_rejected_now_and_at_every_later_start",
            "DID NOT",
        ),
    ),
    Mutant(
        "stale-directory-keeps-incarnation",
        "other members keep accepting a stale data directory",
        "storage/directory.py",
        "incarnation=incarnation, lost_state=lost_state",
        "lost_state=lost_state",
        Tested(
            "tests/node/membership/test_stale_directory.py"
            "::test_stale_directory_is_rejected_now_and_at_every_later_start"
        ),
    ),
    Mutant(
        "stale-check-only-at-start",
        "a peer that was down at start-up never reports a stale directory",
        "node/membership/stale_directory.py",
        "            if lost_state:\n",
        "            if not others:\n",
        Tested(
            "tests/node/membership/test_stale_directory.py"
            "::test_running_node_stops_when_a_returning_peer_proves_it_stale",
            "Timeout",
        ),
    ),
)
