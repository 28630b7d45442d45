"""Faults in points in history, and in how clients read the log."""

from __future__ import annotations

from tests.mutants.mutant import Mutant, Tested

POINTS = (
    Mutant(
        "repeated-local-time-is-guessed",
        "a local time that occurs twice is read as the first, so a restore can be an hour off",
        "conventions/points.py",
        "if len(exact) == 1:",
        "if exact:",
        Tested(
            "tests/client/history/test_points.py::test_mistakes_are_rejected_with_an_example",
            "DID NOT RAISE",
        ),
    ),
    Mutant(
        "log-limit-keeps-a-whole-revision",
        "a log whose limit falls within a revision yields more changes than the limit",
        "client/history/reader.py",
        "self._first = oldest.revision, oldest.key",
        'self._first = oldest.revision, b""',
        Tested(
            "tests/cluster/clients/test_history.py::test_log_has_times_authors_messages_and_values"
        ),
    ),
    Mutant(
        "fallback-skips-a-good-change",
        "a start on bad keys also discards the last change of another prefix",
        "client/config/fallback.py",
        "return max(changes, key",
        "return min(changes, key",
        Tested(
            "tests/cluster/clients/test_config_fallback.py"
            "::test_a_start_on_several_prefixes_skips_only_the_newest_change_of_all"
        ),
    ),
)
