"""Faults in log replication and commitment."""

from __future__ import annotations

from tests.mutants import plans
from tests.mutants.mutant import Mutant, Simulated, Tested

REPLICATION = (
    Mutant(
        "figure-8",
        "a leader commits entries of earlier terms by counting replicas (§5.4.2; pitfall 2)",
        "raft/leader.py",
        "if index > self._log.commit_index and self._log.term(index) == self._core.term:",
        "if index > self._log.commit_index:",
        Simulated(plans.CRASHING_LEADERS, "committed by counting an old term"),
    ),
    Mutant(
        "acknowledgement-before-sync",
        "a follower acknowledges entries that are not durable (Figure 2; pitfall 4)",
        "raft/follower.py",
        "send = core.send_after_persist\n",
        "send = core.send\n",
        Simulated(plans.CRASHING_LEADERS, "sent before durable"),
    ),
    Mutant(
        "heartbeat-acknowledges-unsynced",
        "a heartbeat response acknowledges entries that are still being written (pitfall 4)",
        "raft/follower.py",
        "match_index = min(match_index, self._log.persisted_index)",
        "match_index = min(match_index, self._log.last_index)",
        Simulated(plans.CRASHING_LEADERS, "sent before durable"),
    ),
    Mutant(
        "leader-counts-itself",
        "a leader counts itself before the entry is durable locally (pitfall 4)",
        "raft/leader.py",
        "return self._log.persisted_index  #",
        "return self._log.last_index  #",
        Simulated(plans.SLOW_LEADER, "committed without a quorum"),
    ),
    Mutant(
        "truncated-write-counts",
        "a late fsync of truncated entries marks their replacements as durable (pitfall 4)",
        "raft/log.py",
        "(number, min(last_index, first_dropped - 1)) for number, last_index in self._writes",
        "(number, last_index) for number, last_index in self._writes",
        Tested(
            "tests/raft/test_pitfalls.py"
            "::test_pitfall_4_a_pending_write_does_not_count_if_a_later_one_truncates_it"
        ),
    ),
    Mutant(
        "old-term-acknowledgement",
        "a leader counts acknowledgements from an earlier term (pitfall 15)",
        "raft/raft.py",
        "return self._leader if message.term == self.term else None",
        "return self._leader",
        Simulated(plans.LATE_MESSAGES, "InvalidMessage in on_append_response"),
    ),
    Mutant(
        "old-term-rejection",
        "the rejection of an old leader's append is taken for a response to the current one",
        "raft/follower.py",
        "is_current_term = message.term == core.term",
        "is_current_term = True",
        Simulated(plans.LATE_MESSAGES, "InvalidMessage in on_append_response"),
    ),
    Mutant(
        "old-epoch-acknowledgement",
        "a leader counts acknowledgements from before a disconnect (pitfall 15)",
        "raft/leader.py",
        "if progress is None or message.epoch != progress.epoch:\n"
        "            return\n"
        "        self.needs_replication = True\n"
        "        if message.match_index > self._log.last_index or",
        "if progress is None:\n"
        "            return\n"
        "        self.needs_replication = True\n"
        "        if message.match_index > self._log.last_index or",
        Tested(
            "tests/raft/test_pitfalls.py"
            "::test_pitfall_15_acknowledgements_of_an_earlier_epoch_are_not_counted",
            "committed without a quorum",
        ),
    ),
    Mutant(
        "truncate-on-match",
        "a late append truncates the entries after it without a conflict (pitfall 5)",
        "raft/follower.py",
        "position = self._log.first_conflict(entries)\n        if position is None:\n",
        "position = 0\n        if not entries:\n",
        Simulated(plans.OUT_OF_ORDER, "counted what is not there"),
    ),
    Mutant(
        "commit-beyond-match",
        "a follower commits entries that its leader has not verified (Figure 2, AppendEntries 5)",
        "raft/follower.py",
        "core.commit_to(min(message.commit_index, last_new_index))",
        "core.commit_to(min(message.commit_index, self._log.last_index))",
        Simulated(plans.DEPOSED, "two entries committed at one index"),
    ),
    Mutant(
        "no-consistency-check",
        "a follower appends without checking the previous entry (§5.3)",
        "raft/follower.py",
        "if prev > self._log.commit_index and not self._log.matches(prev, message.prev_log_term):",
        "if prev > self._log.last_index:",
        Simulated(plans.DEPOSED, "logs differ at one index and term"),
    ),
    Mutant(
        "deposed-leader-is-followed",
        "a follower accepts entries from the leader of an earlier term (§5.1)",
        "raft/follower.py",
        "if message.term < core.term:\n            self._reject_append(message, 0, 0)",
        "if message.term < core.term - 1:\n            self._reject_append(message, 0, 0)",
        Simulated(plans.PAUSED_LEADERS, "InvalidMessage in _check_committed_term"),
    ),
    Mutant(
        "applied-before-durable",
        "a member applies entries that a crash may remove from its log",
        "raft/log.py",
        "high = min(self.commit_index, self.persisted_index)\n        if low",
        "high = self.commit_index\n        if low",
        Simulated(plans.UNEVEN_DISKS, "gap between state and log"),
    ),
)
