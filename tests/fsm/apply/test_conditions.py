"""Conditional writes (compare-and-swap), which are evaluated at apply time."""

from __future__ import annotations

import pytest

from anchor.fsm import Condition, Result, Status, Write
from tests.support.fsm.driver import Driver

ABSENT, PRESENT = Condition(absent=True), Condition(present=True)


@pytest.mark.parametrize("value", [b"new", None], ids=["put", "delete"])
@pytest.mark.parametrize(
    ("condition", "holds_if_present", "holds_if_absent"),
    [
        pytest.param(Condition(mod_indexes=(1,)), True, False, id="this version"),
        pytest.param(Condition(mod_indexes=(9, 1)), True, False, id="one of these"),
        pytest.param(Condition(mod_indexes=(9,)), False, False, id="another version"),
        pytest.param(PRESENT, True, False, id="there"),
        pytest.param(ABSENT, False, True, id="not there"),
        pytest.param(Condition(), True, True, id="empty"),
    ],
)
@pytest.mark.parametrize("exists", [True, False])
def test_a_write_happens_only_if_its_condition_holds(
    value: bytes | None,
    condition: Condition,
    holds_if_present: bool,  # noqa: FBT001 - a table
    holds_if_absent: bool,  # noqa: FBT001
    exists: bool,  # noqa: FBT001
) -> None:
    """Otherwise the key is unchanged, and the result describes it."""
    driver = Driver()
    driver.execute(*([Write(b"k", b"old")] if exists else []))
    before = driver.machine.get(b"k")
    result = driver.apply_write(Write(b"k", value, condition))
    if holds_if_present if exists else holds_if_absent:
        assert result.status is Status.DONE
        assert result.mod_index == 2
        after = driver.machine.get(b"k")
        assert (after and after.value) == value
    else:
        known = (True, 1, 1, 1) if exists else (False, 0, 0, 0)
        assert result == Result(*known, Status.CONDITION_FAILED)
        assert driver.machine.get(b"k") == before


def test_only_one_of_two_writes_with_the_same_expected_version_succeeds() -> None:
    driver = Driver()
    driver.execute(Write(b"k", b"v"))
    only_if = Condition(mod_indexes=(1,))
    first = driver.apply_write(Write(b"k", b"a", only_if))
    second = driver.apply_write(Write(b"k", b"b", only_if))
    assert (first.status, second.status) == (Status.DONE, Status.CONDITION_FAILED)
    assert second.mod_index == first.mod_index
