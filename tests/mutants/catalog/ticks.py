"""Faults in how scheduled times are claimed."""

from __future__ import annotations

from tests.mutants import plans
from tests.mutants.mutant import Mutant, Simulated, Tested

_STORIES = "tests/client/ticks/test_protocol.py::test_a_sample_of_stories"

TICKS = (
    Mutant(
        "tick-claimed-unconditionally",
        "a claim overwrites the record even if another process claimed the time after the read",
        "client/ticks/protocol.py",
        "txn([key.mod_revision == mod_revision], [put])",
        "txn([], [put])",
        Simulated(plans.SHARED_SCHEDULE, "time claimed twice"),
    ),
    Mutant(
        "tick-claim-of-any-owner",
        "a process takes another's claim of the same time for its own",
        "client/ticks/protocol.py",
        "(record.time_ms, record.owner) == (pending.time_ms, owner)",
        "record.time_ms == pending.time_ms",
        Simulated(plans.SHARED_SCHEDULE, "time claimed twice"),
    ),
    Mutant(
        "future-tick-blocks-the-schedule",
        "a claim from a clock that is a year ahead stops all other processes",
        "conventions/jobs.py",
        "if time_ms <= last and first <= horizon]",
        "if time_ms <= last]",
        Simulated(plans.SHARED_SCHEDULE, "no convergence after healing"),
    ),
    Mutant(
        "progress-written-after-a-restore",
        "an outcome makes a restored record look new, and a time that it lacks runs again",
        "client/ticks/protocol.py",
        "elif not mod_revision or record.predates_restore(revision, node_ms):",
        "elif not mod_revision:",
        Tested(f"{_STORIES}[check_no_time_runs_twice]", "AssertionError: seed"),
    ),
    Mutant(
        "deleted-record-blocks-nothing",
        "a time runs again after the record of its claim was deleted",
        "client/ticks/protocol.py",
        "((first_ms, last_ms),), reporter",
        "((0, 0),), reporter",
        Tested(f"{_STORIES}[check_no_time_runs_twice]", "AssertionError: seed"),
    ),
    Mutant(
        "progress-written-unconditionally",
        "an outcome overwrites another process's claim",
        "client/ticks/protocol.py",
        "txn([is_unchanged], [put]",
        "txn([], [put]",
        Tested(f"{_STORIES}[check_no_time_runs_twice]", "AssertionError: seed"),
    ),
    Mutant(
        "old-miss-outlasts-a-success",
        "runs that were killed before a successful one stall the job",
        "conventions/jobs.py",
        "if self.last and miss.start_ms <= self.last.start_ms:",
        "if False:",
        Tested(
            "tests/client/ticks/test_record.py"
            "::test_runs_that_were_killed_before_a_successful_one_do_not_stall_the_job"
        ),
    ),
)
