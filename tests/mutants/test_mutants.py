"""Each mutant is caught by its check."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from tests.mutants import mutant
from tests.mutants.checking import Verdict, check_mutant
from tests.mutants.mutant import Mutant
from tests.mutants.table import MUTANTS

pytestmark = pytest.mark.extended

HARMLESS = Mutant(
    "harmless",
    "changes nothing",
    "raft/elections.py",
    "core.send_after_persist(\n            RequestVoteResponse(",
    "core.send_after_persist(\n            RequestVoteResponse(",
    mutant.Tested("tests/raft/test_purity.py"),
)


@pytest.mark.parametrize("name", MUTANTS)
def test_a_mutant_is_caught(name: str) -> None:
    """It fails for the right reason, and the same check passes on the unmodified code."""
    verdict = check_mutant(MUTANTS[name])
    if verdict.is_skipped:
        pytest.skip(verdict.detail)
    assert verdict.is_caught, f"{MUTANTS[name].description}: {verdict.detail}"


def test_a_harmless_mutant_survives() -> None:
    """Otherwise a check that always fails would catch every mutant."""
    assert "does not catch it" in check_mutant(HARMLESS).detail


def test_a_mutant_whose_test_is_skipped_is_reported_as_skipped(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without a compiler, the test that detects a missing fsync cannot run."""
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.delenv("CI", raising=False)  # in CI the skipped test would fail
    verdict = check_mutant(MUTANTS["sync-without-fsync"])
    assert verdict == Verdict(is_caught=False, detail="no C compiler is installed", is_skipped=True)


def test_an_outdated_mutant_is_reported() -> None:
    verdict = check_mutant(replace(HARMLESS, text="no such text"))
    assert not verdict.is_caught
    assert "0 times" in verdict.detail
