"""Faults of revisions, transactions and the past, and of what those are told who follow changes."""

from __future__ import annotations

from dataclasses import replace

from tests.mutants import plans
from tests.mutants.mutant import Mutant, Simulated, Tested

TESTS = "tests/"

HISTORY = (
    Mutant(
        "transaction-of-many-revisions",
        "the changes of a transaction are not one revision: who reads an earlier one sees half",
        "fsm/apply/kv.py",
        "self._shared_revision or revision + 1",
        "revision + 1",
        Simulated(plans.FOLLOWED, "not what it does"),
    ),
    Mutant(
        "any-comparison-will-do",
        "a transaction is done if only some of the keys are as expected",
        "fsm/apply/txn.py",
        "holds = all(map(self._holds",
        "holds = not transaction.comparisons or any(map(self._holds",
        Simulated(plans.FOLLOWED, "not what it does"),
    ),
    Mutant(
        "begins-with-the-log",
        "the first revision of a new store is not 1",
        "fsm/apply/history.py",
        "1 if is_new else unused_revision(context.index, by_clock)",
        "unused_revision(context.index, by_clock)",
        Simulated(plans.FOLLOWED, "revisions differ"),
    ),
    Mutant(
        "lives-that-begin-alike",
        "a backup that is restored twice has the same revisions for other changes",
        "fsm/mvcc/revision_bump.py",
        "return by_clock if known < by_clock < _MAX_CLOCK_REVISION else known + FALLBACK_BUMP",
        "return known + FALLBACK_BUMP",
        Tested(
            TESTS + "fsm/test_unseen.py::test_each_life_of_a_backup_begins_beyond_those_before_it"
        ),
    ),
    Mutant(
        "forgotten-comes-back",
        "what was forgotten may be asked for again, and is not there",
        "fsm/apply/history.py",
        "self.compacted = max(self.compacted, min(command.revision, kv.revision))",
        "self.compacted = min(command.revision or self.compacted, kv.revision)",
        Simulated(plans.FORGETFUL, "what is forgotten differs, or comes back"),
    ),
    Mutant(
        "removed-before-it-is-forgotten",
        "records go that somebody may still read",
        "fsm/apply/history.py",
        "            self.trimmed = last\n            self.compacted = max(self.compacted, last)",
        "            self.trimmed = last",
        Simulated(plans.FOLLOWED, "not what it was"),
    ),
    Mutant(
        "deletions-not-found",
        "a key that was deleted and made anew never was before",
        "fsm/mvcc/reader.py",
        "self.deleted_before(stored_key, changed_at)",
        "None",
        Simulated(plans.FOLLOWED, "not what it was"),
    ),
    Mutant(
        "seen-too-early",
        "a key is what it was before an entry, though some of that was done by then",
        "fsm/mvcc/records.py",
        "        if change.revision > revision:",
        "        if change.revision:",
        Simulated(plans.FOLLOWED, "not what it was"),
    ),
    Mutant(
        "told-twice",
        "who comes back with a revision in the midst of an entry is told of all of that again",
        "fsm/machine.py",
        "[each for each in changes if each[0] > revision and matches(each[1])]",
        "[each for each in changes if matches(each[1])]",
        Simulated(replace(plans.FOLLOWED, seed=5), "a watch is wrong"),
    ),
    Mutant(
        "told-backwards",
        "changes of several entries come with the newest first",
        "node/watch/fan_out.py",
        "for changes in reversed(list(self._machine.recent.after(before))):",
        "for changes in self._machine.recent.after(before):",
        Simulated(plans.FOLLOWED, "a watch is wrong"),
    ),
    Mutant(
        "joined-too-early",
        "who is behind is told of what happens now, and never of what it lacks",
        "node/watch/fan_out.py",
        "if revision != self.revision:\n            return False",
        "if revision > self.revision:\n            return False",
        Simulated(plans.FOLLOWED, "a watch is wrong"),
    ),
    Mutant(
        "snapshot-under-a-watch",
        "who keeps up misses what came with a snapshot",
        "node/watch/fan_out.py",
        "if delivered < machine.recent.since:",
        "if delivered < 0:",
        Simulated(plans.FOLLOWED, "a watch is wrong"),
    ),
    Mutant(
        "forgotten-is-skipped",
        "who is behind what is forgotten is not told so",
        "node/watch/fan_out.py",
        "if not machine.has_changes_after(revision):",
        "if revision < 0:",
        Simulated(plans.FOLLOWED, "a watch is wrong"),
    ),
    Mutant(
        "transaction-done-in-part",
        "what can be done of a transaction is, though not all can",
        "fsm/apply/txn.py",
        "            plan.check_ranges()\n",
        "            pass\n",
        Tested(
            TESTS + "fsm/test_history.py::test_a_transaction_that_cannot_be_done_whole_does_nothing"
        ),
    ),
    Mutant(
        "newest-changes-with-a-gap",
        "what had to make room in memory counts as if it were still there",
        "fsm/mvcc/recent_changes.py",
        "            self.since = changes[-1][0]",
        "            pass",
        Tested(TESTS + "fsm/test_changes.py::test_old_changes_make_room_for_new_ones"),
    ),
    Mutant(
        "not-kept-and-not-forgotten",
        "who asks for what a full disk had no room for gets something else",
        "fsm/apply/history.py",
        "            self.compacted = kv.revision\n            return",
        "            return",
        Tested(
            TESTS + "fsm/test_history_model.py"
            "::test_without_room_for_the_past_changes_are_told_and_not_kept"
        ),
    ),
    Mutant(
        "counts-too-early",
        "changes are counted while a member is there that cannot read that",
        "replica/auto_compaction.py",
        ".protocol_version >= HISTORY_PROTOCOL",
        ".protocol_version > 0",
        Tested(
            TESTS + "replica/test_forgetting.py"
            "::test_nothing_is_counted_until_all_members_know_of_it"
        ),
    ),
    Mutant(
        "forgets-again-and-again",
        "a leader without a quorum fills its log with what it wants to be forgotten",
        "replica/auto_compaction.py",
        "machine.applied_index < self._proposed_index",
        "machine.applied_index < 0",
        Tested(
            TESTS + "replica/test_forgetting.py"
            "::test_nothing_more_is_proposed_while_the_last_is_under_way"
        ),
    ),
)
