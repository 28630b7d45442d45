"""Faults in revisions, transactions, MVCC history and watches."""

from __future__ import annotations

from dataclasses import replace

from tests.mutants import plans
from tests.mutants.mutant import Mutant, Simulated, Tested

_CATCH_UP = "tests/fsm/queries/test_catch_up.py::"

HISTORY = (
    Mutant(
        "transaction-of-many-revisions",
        "a transaction's changes get separate revisions, so a read can see half of them",
        "fsm/apply/kv.py",
        "self._shared_revision or revision + 1",
        "revision + 1",
        Simulated(plans.WATCHES, "result differs from the model"),
    ),
    Mutant(
        "any-comparison-suffices",
        "a transaction succeeds if only some comparisons hold",
        "fsm/apply/txn.py",
        "if not holds:\n                return False\n        return True",
        "if holds:\n                return True\n        return not comparisons",
        Simulated(plans.WATCHES, "result differs from the model"),
    ),
    Mutant(
        "new-store-skips-revision-1",
        "the first revision of a new store is not 1",
        "fsm/apply/history.py",
        "1 if is_new else unused_revision(context.index, by_clock)",
        "unused_revision(context.index, by_clock)",
        Simulated(plans.WATCHES, "revisions differ"),
    ),
    Mutant(
        "restores-reuse-revisions",
        "two restores of one backup use the same revisions for different changes",
        "fsm/mvcc/revision_bump.py",
        "return by_clock if known < by_clock < _MAX_CLOCK_REVISION else known + FALLBACK_BUMP",
        "return known + FALLBACK_BUMP",
        Tested(
            "tests/fsm/mvcc/test_revision_bump.py::test_each_restore_starts_after_all_earlier_ones"
        ),
    ),
    Mutant(
        "compaction-goes-back",
        "the compaction revision decreases, exposing revisions that were removed",
        "fsm/apply/history.py",
        "self.compacted = max(self.compacted, min(command.revision, kv.revision))",
        "self.compacted = min(command.revision or self.compacted, kv.revision)",
        Simulated(plans.COMPACTIONS, "compacted revision differs or regresses"),
    ),
    Mutant(
        "trimmed-before-compacted",
        "history records are removed while their revisions are still readable",
        "fsm/apply/history.py",
        "            self.trimmed = last\n            self.compacted = max(self.compacted, last)",
        "            self.trimmed = last",
        Tested(
            "tests/fsm/mvcc/test_history.py"
            "::test_compaction_is_immediate_but_trimming_is_incremental"
        ),
    ),
    Mutant(
        "tombstones-ignored",
        "a key that was deleted and recreated has no earlier history",
        "fsm/queries/old_records.py",
        "source.written_at(stored_key, record, changed_at)",
        "source.written_at(stored_key, record) if record else 0",
        Simulated(plans.WATCHES, "wrong historical read"),
    ),
    Mutant(
        "earlier-change-undone",
        "a historical read also undoes changes of the same entry that precede its revision",
        "fsm/queries/selection.py",
        "source.decode(key, stored), start, last)",
        "source.decode(key, stored), 0, last)",
        Tested(_CATCH_UP + "test_readers_agree_with_the_model_while_entries_are_applied"),
    ),
    Mutant(
        "catch-up-omits-deleted-keys",
        "a watcher that is behind misses the keys that no longer exist",
        "fsm/queries/selection.py",
        "yield from _deleted_keys(source, head, start, end)",
        "pass",
        Tested(_CATCH_UP + "test_a_quiet_range_costs_the_same_in_a_long_history"),
    ),
    Mutant(
        "watch-repeats-events",
        "a watch that resumes inside an entry receives all of that entry's events again",
        "fsm/reads.py",
        "each[CHANGE_REVISION] > revision and start <=",
        "start <=",
        Simulated(replace(plans.WATCHES, seed=16), "wrong watch events"),
    ),
    Mutant(
        "watch-events-reversed",
        "a watch receives the changes of several entries newest first",
        "node/watch/fan_out.py",
        "for changes in reversed(list(recent.after(before, with_values=False))):",
        "for changes in recent.after(before, with_values=False):",
        Simulated(plans.WATCHES, "wrong watch events"),
    ),
    Mutant(
        "watch-synced-too-early",
        "a lagging watcher is treated as synced and never receives what it missed",
        "node/watch/fan_out.py",
        "if revision != self.revision:\n            return False",
        "if revision > self.revision:\n            return False",
        Simulated(plans.WATCHES, "wrong watch events"),
    ),
    Mutant(
        "watch-misses-snapshot",
        "a synced watcher misses the changes that arrived in a snapshot",
        "node/watch/fan_out.py",
        "if delivered < machine.recent.since:",
        "if delivered < 0:",
        Simulated(plans.WATCHES, "wrong watch events"),
    ),
    Mutant(
        "watch-skips-compacted",
        "a watcher behind the compaction revision gets no error",
        "node/watch/fan_out.py",
        "if not machine.has_changes_after(revision):",
        "if revision < 0:",
        Simulated(plans.WATCHES, "wrong watch events"),
    ),
    Mutant(
        "revocation-lost-in-crash",
        "after a restart, the unpurged keys of a large lease come back",
        "fsm/machine.py",
        "self.revocations = load_revocations(store)",
        "self.revocations = {}",
        # A write to such a key finds that the key's session does not exist.
        Simulated(plans.LARGE_LEASES, "KeyError in _classify"),
    ),
    Mutant(
        "watch-misses-revocation",
        "a synced watcher misses the deletions of a large lease",
        "fsm/machine.py",
        "self.recent.reset(history.revoked_at)",
        "pass",
        Simulated(replace(plans.LARGE_LEASES, seed=1), "wrong watch events"),
    ),
    Mutant(
        "transaction-not-atomic",
        "a transaction with an invalid range applies its other operations",
        "fsm/apply/txn.py",
        "self._check_revision(revision)\n",
        "pass\n",
        Tested("tests/fsm/mvcc/test_history.py::test_an_aborted_transaction_has_no_effect"),
    ),
    Mutant(
        "recent-changes-gap",
        "changes evicted from the cache are still considered cached",
        "fsm/mvcc/recent_changes.py",
        "            self.since = changes[-1][CHANGE_REVISION]",
        "            pass",
        Tested("tests/fsm/mvcc/test_records.py::test_old_changes_are_evicted_by_count_and_size"),
    ),
    Mutant(
        "skipped-history-not-compacted",
        "revisions whose history was not stored remain readable, with wrong results",
        "fsm/apply/history.py",
        "            self.compacted = self.expiring_since = kv.revision\n            return",
        "            return",
        Tested(
            "tests/fsm/mvcc/test_history_model.py"
            "::test_with_history_disabled_changes_reach_watchers_but_are_not_stored"
        ),
    ),
    Mutant(
        "compaction-proposed-repeatedly",
        "a leader without a quorum fills its log with compaction commands",
        "replica/auto_compaction.py",
        "machine.applied_index < self._proposed_index",
        "machine.applied_index < 0",
        Tested(
            "tests/replica/test_auto_compaction.py"
            "::test_nothing_is_proposed_while_the_last_proposal_is_pending"
        ),
    ),
    Mutant(
        "history-keeps-revoked-permission",
        "a query of the history returns keys whose permission was revoked while it waited",
        "api/auth/authorized_reads.py",
        "used, allowed = allowed, find_allowed()",
        "used = allowed",
        Tested(
            "tests/api/kv/history/test_permissions.py"
            "::test_a_permission_that_is_revoked_during_the_read_applies_to_it"
        ),
    ),
    Mutant(
        "log-omits-deleted-keys",
        "the log of a prefix omits the keys that no longer exist",
        "fsm/queries/selection.py",
        "for head in source.tombstone_heads]",
        "for head in source.tombstone_heads[1:]]",
        Tested("tests/fsm/queries/test_model.py::test_queries_agree_with_the_model"),
    ),
    Mutant(
        "log-pages-over-a-compaction",
        "a page of the log continues silently after changes that were compacted",
        "node/reads/history.py",
        "self._check(unread, oldest)",
        "self._check(unread, 0)",
        Tested(
            "tests/api/kv/history/test_routes.py"
            "::test_a_compaction_fails_only_the_pages_that_would_miss_changes"
        ),
    ),
)
