"""Faults in the retention of archive segments."""

from __future__ import annotations

from tests.mutants.mutant import Mutant, Tested

_TESTS = "tests/backup/scheduled/test_retention.py::"

BACKUPS = (
    Mutant(
        "retention-trusts-dates",
        "segments are kept for the backup with the oldest date, so a misdated one loses its own",
        "backup/scheduled/retention.py",
        "min(indexes, default=inf)",
        "next(iter(indexes), inf)",
        Tested(f"{_TESTS}test_misdated_backup_keeps_its_segments"),
    ),
    Mutant(
        "retention-ignores-unfinished-backups",
        "a backup that another node is writing loses its segments",
        "backup/scheduled/retention.py",
        "[*listing.files, *listing.in_progress]",
        "listing.files",
        Tested(f"{_TESTS}test_backup_that_another_node_is_writing_keeps_its_segments[directory]"),
    ),
)
