"""Faults in the time and author of revisions."""

from tests.mutants.mutant import Mutant, Tested

_STAMPS = "tests/fsm/mvcc/test_stamps.py::"

ATTRIBUTION = (
    Mutant(
        "failed-write-takes-the-blame",
        "a change is attributed to an earlier command that changed nothing",
        "fsm/mvcc/records.py",
        "made + bisect_right(self._made_before, made)",
        "made",
        Tested(_STAMPS + "test_commands_that_change_nothing_do_not_shift_the_authors"),
    ),
    Mutant(
        "future-clock-pins-time",
        "after one clock in the future, all later changes have its time",
        "fsm/mvcc/clock_runs.py",
        "    return wall_us, True",
        "    return last_us, False",
        Tested(_STAMPS + "test_one_jump_does_not_distort_other_times"),
    ),
    Mutant(
        "corrected-clock-hides-history",
        "after a change under a clock that was behind, earlier times give the current state",
        "replica/leader_clock.py",
        "if since_ms is not None:",
        "if False:",
        Tested(
            "tests/replica/test_attribution.py"
            "::test_a_change_under_a_clock_that_was_behind_does_not_hide_earlier_states"
        ),
    ),
)
