"""Each fault that is put into the code on purpose is seen by the check that is there for it."""

from __future__ import annotations

import subprocess
from dataclasses import replace
from typing import TYPE_CHECKING

import pytest

from tests.mutants import mutant
from tests.mutants.judging import Verdict, judge
from tests.mutants.mutant import Mutant
from tests.mutants.sources import PACKAGE, ROOT, mutated
from tests.mutants.table import ALL, MUTANTS

if TYPE_CHECKING:
    from pathlib import Path

HARMLESS = Mutant(
    "harmless",
    "nothing at all",
    "raft/elections.py",
    "core.send_after_persist(\n            RequestVoteResponse(",
    "core.send_after_persist(\n            RequestVoteResponse(",
    mutant.Tested("tests/raft/test_purity.py"),
)


SHARES = 4


def in_turn() -> list[str]:
    """Name a quarter of them, for each commit another: all take a quarter of the time of all tests.

    ``python -m tests.mutants`` tries all.
    """
    command = ["git", "-C", str(ROOT), "rev-parse", "HEAD"]
    head = subprocess.run(command, capture_output=True, text=True, check=False).stdout
    return [*MUTANTS][int(head or "0", 16) % SHARES :: SHARES]


@pytest.mark.parametrize("name", in_turn())
def test_a_mutant_is_seen(name: str) -> None:
    """For the right reason; and the same check finds nothing wrong with the code as it is."""
    verdict = judge(MUTANTS[name])
    if verdict.is_skipped:
        pytest.skip(verdict.said)
    assert verdict.is_caught, f"{MUTANTS[name].breaks}: {verdict.said}"


def test_what_breaks_nothing_is_not_seen() -> None:
    """Else a check that always fails would see every mutant."""
    assert "does not see it" in judge(HARMLESS).said


def test_a_mutant_whose_test_is_skipped_is_reported_as_skipped(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without a compiler, the test that detects a missing fsync cannot run."""
    monkeypatch.setenv("PATH", str(tmp_path))
    verdict = judge(MUTANTS["sync-without-fsync"])
    assert verdict == Verdict(is_caught=False, said="there is no C compiler", is_skipped=True)


def test_a_mutant_that_does_not_apply_says_so() -> None:
    """Whoever changes the code has to say anew how to break it."""
    verdict = judge(replace(HARMLESS, text="no such text"))
    assert not verdict.is_caught
    assert "0 times" in verdict.said


def test_each_mutant_applies() -> None:
    """Told in a moment, before anybody waits for all of them to be tried."""
    for each in ALL:
        mutated(each, (ROOT / PACKAGE / each.path).read_text())


def test_no_two_mutants_have_one_name() -> None:
    """One of them would never be tried."""
    assert len(MUTANTS) == len(ALL)
