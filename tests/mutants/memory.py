"""Faults of memory: an old copy of a disk is put back, and nobody notices."""

from __future__ import annotations

from tests.mutants import plans
from tests.mutants.mutant import Mutant, Simulated, Tested

TESTS = "tests/raft/test_memory.py::test_"
NODE_TESTS = "tests/node/membership/test_old_copy.py::test_"

MEMORY = (
    Mutant(
        "forgotten-term-passes",
        "who has forgotten a term, and a vote in it, takes part",
        "raft/peer_acks.py",
        "term < self.term\n            or",
        "False\n            or",
        Tested(TESTS + "a_disk_that_lacks_what_it_promised_has_forgotten"),
    ),
    Mutant(
        "forgotten-acknowledgement-passes",
        "who has forgotten what it acknowledged in this term takes part",
        "raft/peer_acks.py",
        "last_log_index < self.match_index",
        "last_log_index < 0",
        Tested(TESTS + "a_disk_that_lacks_what_it_promised_has_forgotten"),
    ),
    Mutant(
        "forgotten-commit-passes",
        "who has forgotten a committed entry takes part, if the term is a new one",
        "raft/peer_acks.py",
        "last_log_index < self.committed_index",
        "last_log_index < 0",
        Tested(TESTS + "a_disk_that_lacks_what_it_promised_has_forgotten"),
    ),
    Mutant(
        "overruled-entries-are-missed",
        "who had an entry that a later leader has overruled is said to have lost it",
        "raft/peer_acks.py",
        "(term == self.term and last_log_index < self.match_index)",
        "(term >= self.term and last_log_index < self.match_index)",
        Tested(TESTS + "a_disk_that_kept_its_word_has_not"),
    ),
    Mutant(
        "acknowledged-is-committed",
        "what a member acknowledged is remembered as if it could not be overruled",
        "raft/leader.py",
        "committed_index=min(progress.match_index, commit_index)",
        "committed_index=max(progress.match_index, commit_index)",
        Simulated(plans.DEPOSED, "who forgot nothing is accused"),
    ),
    Mutant(
        "memory-ends-with-the-leadership",
        "who led forgets what the others acknowledged to it",
        "raft/raft.py",
        "self._leader.record_acks()\n            self._aborted_reads",
        "self._aborted_reads",
        Tested(TESTS + "who_led_remembers_what_was_acknowledged"),
    ),
    Mutant(
        "vote-not-remembered",
        "whoever was given a vote does not remember by whom",
        "raft/elections.py",
        "core.peer_acks.record(message.incarnation, term=message.term)\n        granted_pre_vote",
        "pass\n        granted_pre_vote",
        Tested(TESTS + "a_vote_and_a_candidacy_are_remembered"),
    ),
    Mutant(
        "lost-entries-count",
        "a leader goes on counting what a member has lost with its disk (§5.3)",
        "raft/progress.py",
        "self.match_index = self.confirmed_index = 0",
        "self.confirmed_index = 0",
        Tested(
            TESTS + "what_an_older_copy_has_lost_is_not_committed_by_counting_it",
            "committed without a quorum",
        ),
    ),
    Mutant(
        "who-was-away-takes-over",
        "leadership goes to who had everything before it was out of touch",
        "raft/leader.py",
        "if progress.state is ProgressState.REPLICATE:\n            self._asked",
        "if progress.epoch:\n            self._asked",
        Tested(
            TESTS + "nobody_is_asked_to_take_over_who_was_out_of_touch_since_it_had_everything",
            "a leader lacks a committed entry",
        ),
    ),
    Mutant(
        "leader-keeps-it-to-itself",
        "only the leader knows whose disks have what, and it may be gone",
        "node/membership/corruption_check.py",
        "self._raft.peer_acks.record(incarnation, committed_index=request.applied_index)",
        "pass",
        Tested(
            "tests/node/monitoring/test_digests.py"
            "::test_who_is_asked_remembers_whose_disks_have_what_is_compared"
        ),
    ),
    Mutant(
        "old-copy-starts",
        "who was told that its disk has forgotten something starts on it the next time",
        "storage/stable.py",
        'fields["forgotten"] = identity.forgotten',
        "pass",
        Tested(NODE_TESTS + "an_older_copy_is_refused_now_and_at_each_later_start", "DID NOT"),
    ),
    Mutant(
        "old-copy-keeps-its-name",
        "members of older versions go on listening to a disk that has forgotten something",
        "storage/directory.py",
        "incarnation=incarnation, forgotten=forgotten",
        "forgotten=forgotten",
        Tested(NODE_TESTS + "an_older_copy_is_refused_now_and_at_each_later_start"),
    ),
    Mutant(
        "asks-only-once",
        "nobody is told of a forgotten promise by who was away when it started",
        "node/bootstrap/stale_directory.py",
        "            if forgotten:\n                self._directory.disown",
        "            if not others:\n                self._directory.disown",
        Tested(NODE_TESTS + "a_running_node_is_told_by_who_was_away", "Timeout"),
    ),
)
