"""Long tests run first, and reordering loses no test."""

from __future__ import annotations

import pytest

from tests.support.plugins.order import long_tests_first


def test_each_worker_starts_with_its_share_of_the_long_tests() -> None:
    """The other tests keep their order, because neighbours share fixtures."""
    ordered = long_tests_first(list("abcXdefYgZ"), str.isupper, workers=3)
    assert "".join(ordered) == "Zab" + "Ycd" + "Xefg"


def test_the_long_tests_of_a_module_go_to_one_worker() -> None:
    tests = ["A1", "A2", "B1", "b2", "C1", "c2", "c3", "d1"]
    ordered = long_tests_first(tests, lambda test: test[0].isupper(), 2, lambda test: test[0])
    assert ordered == ["B1", "C1", "b2", "c2", "A1", "A2", "c3", "d1"]


@pytest.mark.parametrize("workers", [1, 2, 3, 9])
@pytest.mark.parametrize("long", range(8))
def test_every_test_is_run_once(workers: int, long: int) -> None:
    ordered = long_tests_first(list(range(7)), lambda test: test < long, workers)
    assert sorted(ordered) == list(range(7))
