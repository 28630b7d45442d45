"""The arithmetic that turns observations into failures."""

from __future__ import annotations

from tests.availability.cases import CASES, FAULTS, each_fault_once
from tests.availability.outcomes import Outcome, longest_gap, longest_run, names_a_path


def test_a_success_outside_the_fault_does_not_count():
    assert longest_gap([1, 11, 12, 30], began=10, ended=20) == 8
    assert longest_gap([1, 30], began=10, ended=20) == 10


def test_a_correct_sample_ends_a_run_of_wrong_readiness():
    assert longest_run(enumerate([True, True, False, True, True, True])) == 2
    assert longest_run(enumerate([False, False])) == 0


def test_one_finding_must_name_both_ends():
    paths = [["node1", "node2"]]
    assert names_a_path([{"message": "node2 cannot reach node1"}], paths)
    assert not names_a_path([{"message": "node1 lags"}, {"message": "node2 lags"}], paths)


def test_calls_have_a_shorter_target_than_streams():
    outcome = Outcome({"put/a": 4, "put/b": 1, "watch/a": 4}, ["an error"])
    assert outcome.worst() == {"put": 4, "watch": 4}
    assert outcome.failures() == ["an error", "put/a: 4.0 s"]
    assert outcome.failures(slack=2) == ["an error"]


def test_the_default_selection_has_each_fault_once():
    cases = each_fault_once(seed=0)
    assert sorted(case.fault for case in cases) == sorted(FAULTS)
    assert all(CASES[str(case)] == case for case in cases)
