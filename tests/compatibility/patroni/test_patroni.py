"""One round of ``python -m tests.compatibility.patroni``."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.compatibility.patroni.programs import POSTGRESQL, Programs
from tests.compatibility.patroni.rounds import SecureAnchor, running_databases
from tests.compatibility.patroni.rows import Row, find_violations
from tests.compatibility.patroni.two_hosts import Roles, running_hosts
from tests.support.cluster.network import unavailable_reason
from tests.support.programs.debian import require_packages

pytestmark = pytest.mark.extended

TTL = 20


@pytest.mark.long
def test_postgresql_fails_over_only_when_needed_and_loses_no_rows(tmp_path: Path) -> None:
    require_packages("bookworm", *POSTGRESQL)
    store = SecureAnchor(tmp_path / "store")
    with running_databases(tmp_path, Programs(), store, TTL) as databases:
        assert databases.kill_primary() < 2 * TTL  # Patroni's TTL, doubled for a busy machine
        databases.restart_store_leader(kills=True)
        databases.switch_over()
        assert not databases.faults(rounds=1)


@pytest.mark.long
def test_two_hosts_and_a_witness_survive_the_loss_of_both_leaders(tmp_path: Path) -> None:
    require_packages("bookworm", *POSTGRESQL)
    if reason := unavailable_reason():
        pytest.skip(reason)
    with running_hosts(tmp_path, Programs(), TTL) as hosts:
        outcome = hosts.fail("loss", Roles(is_primary=True, is_raft_leader=True), returns=False)
        assert (outcome.victim, outcome.primary) == ("db1", "db2")
        assert not hosts.violations()


def test_checker_detects_lost_rows_and_two_primaries() -> None:
    rows = [Row(1, 2, 1, "a", 1), Row(3, 4, 2, "b", 1), Row(5, 6, 1, "a", 2)]
    present = {("a", 1), ("b", 1), ("a", 2)}
    assert not find_violations(rows[:2], present)
    assert [fault.partition(":")[0] for fault in find_violations(rows, present - {("b", 1)})] == [
        "lost, though it was acknowledged",
        "two primaries took rows at the same time",
    ]
