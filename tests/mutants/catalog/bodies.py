"""Faults in the handling of large values, which are stored apart from their keys."""

from __future__ import annotations

from tests.mutants import plans
from tests.mutants.mutant import Mutant, Simulated, Tested

_TESTS = "tests/fsm/test_bodies.py::"
_MISSING = "is missing"

BODIES = (
    Mutant(
        "trimming-leaks-bodies",
        "trimming the history leaves the values that it referred to on the disk",
        "fsm/apply/history.py",
        "            changes.update(dict.fromkeys(names))\n",
        "",
        Simulated(plans.COMPACTIONS, "a large value is leaked"),
    ),
    Mutant(
        "copied-value-leaks-its-body",
        "a body stays although the history has a copy of it, or keeps nothing",
        "fsm/apply/history.py",
        "self._kv.changes.update(dict.fromkeys(bodies.body_keys(stored_key, previous)))",
        "pass",
        Tested(_TESTS + "test_recent_changes_keep_a_value_whose_body_is_deleted"),
    ),
    Mutant(
        "purge-leaks-bodies",
        "the large values of a large session stay on the disk for ever",
        "fsm/apply/kv.py",
        "        **dict.fromkeys(body_keys(stored_key, record)),\n",
        "",
        Tested(_TESTS + "test_a_purge_leaves_no_body_and_a_range_deletion_none_after_compaction"),
    ),
    Mutant(
        "history-counts-stubs",
        "the size of the history depends on the write buffer, so members compact differently",
        "fsm/apply/history.py",
        "size_bytes = whole_bytes(record) if has_stubs else len(record)",
        "size_bytes = len(record)",
        Tested(_TESTS + "test_separation_changes_no_result_and_no_read", "AssertionError"),
    ),
    Mutant(
        "recent-changes-outlive-bodies",
        "a compaction deletes a previous value that watchers have yet to receive",
        "fsm/machine.py",
        "self.recent.read_values_through(revision)",
        "pass",
        Tested(_TESTS + "test_recent_changes_keep_a_value_whose_body_is_deleted", _MISSING),
    ),
    Mutant(
        "staged-changes-outlive-bodies",
        "an entry without history deletes the previous values that its watchers need",
        "fsm/machine.py",
        "self.recent.read_values(changes)",
        "pass",
        Tested(_TESTS + "test_recent_changes_keep_a_value_whose_body_is_deleted", _MISSING),
    ),
    Mutant(
        "comparison-sees-a-stub",
        "a transaction compares a large value as if it were empty",
        "fsm/apply/txn.py",
        "kv.whole_record if comparison.target is Target.VALUE else kv.record",
        "kv.record",
        Tested(_TESTS + "test_a_transaction_compares_and_keeps_the_whole_value"),
    ),
    Mutant(
        "requeue-drops-the-value",
        "a key with a TTL loses its large value when it moves in the expiry queue",
        "fsm/apply/kv.py",
        "        record = with_value(stored_key, record, self._store.get)\n        after =",
        "        after =",
        Tested(_TESTS + "test_separation_changes_no_result_and_no_read", "AssertionError"),
    ),
    Mutant(
        "watcher-gets-a-stub",
        "a synced watcher receives a large previous value as an empty one",
        "node/watch/fan_out.py",
        "self._machine.recent.read_values(batch)",
        "pass",
        Tested(
            "tests/node/watch/test_fan_out.py"
            "::test_a_large_previous_value_is_read_only_for_a_watcher_that_wants_it"
        ),
    ),
)
