"""Faults that would let ``undo`` or ``revert`` destroy a change or a lock."""

from __future__ import annotations

from tests.mutants.mutant import Mutant, Tested

_UNDO, _REVERT = (
    "tests/cli/commands/changes/test_undo.py",
    "tests/cli/commands/changes/test_revert.py",
)

UNDO = (
    Mutant(
        "undo-unconditional",
        "undo overwrites a change that comes just before its transaction",
        "cli/planned_writes/writer.py",
        '"if": [*conditions, *more_conditions]',
        '"if": [*more_conditions]',
        Tested(
            f"{_UNDO}::test_later_change_is_named_and_never_overwritten[written-write]",
            "nothing was changed",
        ),
    ),
    Mutant(
        "revert-ignores-new-keys",
        "revert succeeds although a key was created just before its transaction",
        "cli/planned_writes/writer.py",
        "transaction(batch, guard)",
        "transaction(batch)",
        Tested(
            f"{_REVERT}::test_write_after_the_preview_is_a_conflict[unseen-write]",
            "mod_revision",
        ),
    ),
    Mutant(
        "undo-revives-locks",
        "undo writes the key of a released lock again, without its lease",
        "cli/planned_writes/plan.py",
        "if old is not None and old.expires:",
        "if old is not None and new is not None and old.expires:",
        Tested(f"{_UNDO}::test_locks_are_neither_released_nor_revived", "Skipped 1 key"),
    ),
)
