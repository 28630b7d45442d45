"""Faults in continuous backup."""

from __future__ import annotations

from tests.mutants.mutant import Mutant, Tested

_ARCHIVER = "tests/backup/continuous/test_archiver.py"
_FAILURES = "tests/backup/continuous/test_failures.py"
_TIMELINES = "tests/backup/continuous/test_timelines.py"

ARCHIVE = (
    Mutant(
        "archive-continues-another-history",
        "a node that was rolled back appends to the history that it has abandoned",
        "backup/continuous/comparison.py",
        "    if is_contradicted or Verdict.OTHER in",
        "    return Verdict.SAME\n    if Verdict.OTHER in",
        Tested(f"{_TIMELINES}::test_rolled_back_node_starts_a_timeline[ahead]"),
    ),
    Mutant(
        "log-drops-unarchived-entries",
        "a log compaction during an outage of the storage leaves a gap in the archive",
        "node/snapshots/snapshots.py",
        "min(last_dropped, self.archived_index())",
        "last_dropped",
        Tested(f"{_FAILURES}::test_outage_is_reported_once_and_loses_nothing"),
    ),
    Mutant(
        "archive-head-skips-holes",
        "entries count as archived although the segment before them is missing",
        "backup/survey.py",
        "if name.first_index <= next_index:",
        "if name.first_index:",
        Tested(f"{_FAILURES}::test_recorded_gap_is_filled_by_a_node_that_has_the_entries"),
    ),
    Mutant(
        "older-backup-closes-gap",
        "a gap counts as closed by a full backup that precedes it",
        "backup/survey.py",
        " or backups[-1].log_index < gap.log_index",
        "",
        Tested(f"{_FAILURES}::test_one_gap_is_recorded_if_no_node_has_the_entries"),
    ),
    Mutant(
        "user-changes-wait-a-minute",
        "a change without a revision, such as a revoked token, misses the archive's 10 s",
        "backup/continuous/backlog.py",
        " or sample.changed_index > head.log_index",
        "",
        Tested(f"{_ARCHIVER}::test_changes_without_a_revision_do_not_wait"),
    ),
)
