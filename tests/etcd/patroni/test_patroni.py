"""One round of ``python -m tests.etcd.patroni``."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from tests.benchmarks.stores import Anchor
from tests.debian import require_packages
from tests.etcd.patroni.programs import POSTGRESQL, Programs
from tests.etcd.patroni.rounds import running_databases
from tests.etcd.patroni.rows import Row, faults_of

if TYPE_CHECKING:
    from pathlib import Path

TTL = 20


@pytest.mark.long
def test_postgresql_has_one_primary_whoever_is_killed(tmp_path: Path) -> None:
    require_packages("bookworm", *POSTGRESQL)
    store = Anchor(tmp_path / "store")
    with running_databases(tmp_path, Programs(), store, TTL) as databases:
        assert databases.kill_primary() < 2 * TTL  # Patroni's TTL, doubled for a busy machine
        databases.disturb_store(kills=True)
        databases.switch_over()
        assert not databases.faults(rounds=1)


def test_two_primaries_would_be_noticed() -> None:
    rows = [Row(1, 2, 1, "a", 1), Row(3, 4, 2, "b", 1), Row(5, 6, 1, "a", 2)]
    there = {("a", 1), ("b", 1), ("a", 2)}
    assert not faults_of(rows[:2], there)
    assert [fault.partition(":")[0] for fault in faults_of(rows, there - {("b", 1)})] == [
        "lost, though it was acknowledged",
        "two primaries took rows at the same time",
    ]
