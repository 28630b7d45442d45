"""A short soak: each fault alone, all faults mixed, and injected bugs that must be detected."""

from __future__ import annotations

import time
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING

import pytest

from tests.cluster.network import unavailable_reason as no_rules
from tests.cluster.power import unavailable_reason as no_disks
from tests.cluster.processes import POLL_SECONDS, eventually
from tests.soak import holders
from tests.soak.agenda import Agenda
from tests.soak.faults import BY_NAME, Fault, Kind, possible_lanes
from tests.soak.holder_faults import stopped, with_lock
from tests.soak.host_faults import without_power
from tests.soak.hosts import PATIENCE_SECONDS, Hosts
from tests.soak.network_faults import cut_off
from tests.soak.rounds import CONSISTENCIES, Round
from tests.soak.victims import Aim, Target, everybody, leader

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from pathlib import Path

    from tests.soak.holders import Holder

pytestmark = pytest.mark.long

MIXED_SECONDS = 12.0
# Faults are grouped into rounds, because a round's setup and checks take longer than most faults. A
# full disk has its own round, because it allows watches to end with ``compacted``.
FAULTS = {
    "crashes": [
        "kill -9 of the leader",
        "kill -9 of all",
        "power cut of the leader",
        "power cut of all",
    ],
    "frontends": [
        "kill -9 of a frontend",
        "kill -9 of all frontends",
        "pause of a frontend",
        "kill -9 of a main process",
    ],
    "disks": ["slow fsync of the leader", "failing fsync of one", "replacement of one"],
    "full-disk": ["full disk of the leader"],
    "partitions": [
        "pause of the leader",
        "isolation of the leader",
        "bridge partition",
        "inbound cut of the leader",
        "flapping of one",
    ],
    "holders": ["pause of a holder", "kill -9 of a holder", "isolation of a holder"],
}


@pytest.fixture(scope="module")
def hosts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Hosts]:
    """Three hosts shared by all tests. Each test heals its faults."""
    with Hosts(tmp_path_factory.mktemp("hosts")) as running:
        yield running


def break_with(
    hosts: Hosts, name: str, *faults: Fault, consistencies: Sequence[str] = CONSISTENCIES
) -> Round:
    """Run a round with those of the faults that this system can inject."""
    obstacles = {fault: fault.kind.obstacle() for fault in faults}
    possible = [fault for fault, why in obstacles.items() if why is None]
    if not possible:
        pytest.skip(", ".join(filter(None, obstacles.values())))
    finished = Round(hosts, name, [possible], consistencies)
    finished.run()
    return finished


def assert_well(finished: Round, hosts: Hosts) -> None:
    """Check that the round had no failures and did acknowledge writes."""
    wrong = [*map(str, finished.violations), *finished.wrong]
    assert not wrong, "\n".join(
        [*wrong, *(what for _, what in finished.diary), hosts.cluster.logs()]
    )
    assert finished.acknowledged > 0


@pytest.mark.parametrize("name", FAULTS)
def test_nothing_acknowledged_is_lost_and_nothing_old_is_read(hosts: Hosts, name: str) -> None:
    finished = break_with(hosts, name, *(BY_NAME[each] for each in FAULTS[name]))
    assert_well(finished, hosts)
    if left_out := set(FAULTS[name]) - {fault.name for fault in finished.struck}:
        pytest.skip(f"passed, but cannot inject: {', '.join(sorted(left_out))}")


def test_nothing_is_lost_nor_old_with_all_faults_mixed(hosts: Hosts) -> None:
    agenda = Agenda(None, MIXED_SECONDS, "mixed")
    lanes = [agenda.deal(lane, MIXED_SECONDS) for lane in possible_lanes()]
    finished = Round(hosts, "mixed", lanes)
    finished.run()
    assert_well(finished, hosts)


@contextmanager
def overruled(target: Target) -> Iterator[None]:
    """Isolate the leader until the other nodes have elected a new one and accept writes."""
    with cut_off(target):
        target.await_service()
        yield


def test_stale_reads_are_found_out(hosts: Hosts) -> None:
    """This shows that a passing run is meaningful."""
    kind = Kind("stale", 3.0, 3.0, no_rules)
    fault = Fault(kind, "deposed leader", leader, overruled)
    finished = break_with(hosts, "stale", fault, consistencies=("stale",))
    assert finished.violations
    assert not any(violation.undecided for violation in finished.violations)


@contextmanager
def lying_disks(target: Target) -> Iterator[None]:
    """Make syncs report success without syncing, then cut the power."""
    with ExitStack() as stack:
        for host in target.victims:
            stack.enter_context(host.fsync_does("lie"))
        target.await_service()
        yield
        stack.enter_context(without_power(target))


def test_disks_that_lose_what_they_promised_are_found_out(tmp_path: Path) -> None:
    """A node that never synced would be detected in the same way."""
    fault = Fault(Kind("lie", 1.0, 1.0, no_disks), "lying disks", everybody, lying_disks)
    with Hosts(tmp_path) as hosts:
        finished = break_with(hosts, "lying", fault)
    assert finished.violations


TRUSTING = """
import sys
from anchor.client import holding
from tests.soak.holder import main
holding.SAFE_SHARE = 5.0
main(*sys.argv[1:])
"""


@contextmanager
def overtaken(target: Aim[Holder]) -> Iterator[None]:
    """Pause a holder that trusts its lock for too long, until another client acquires it."""
    holders = target.hosts.holders

    def is_overtaken() -> bool:
        return any(map(overtakes, holders.having_locks()))

    def overtakes(holder: Holder) -> bool:
        """Return True if that happens, or False if the holder had already released the lock."""
        with stopped(target._replace(victims=[holder])):
            while True:
                turns = holders.resource.all_turns()
                own = [turn for turn in turns if turn.holder == holder.life][-1]
                if any(own.token < turn.token for turn in turns if turn.lock == own.lock):
                    return True
                if own.ended < time.monotonic():
                    return False
                time.sleep(POLL_SECONDS)

    eventually("a holder is overtaken", is_overtaken, PATIENCE_SECONDS)
    yield


def test_holders_that_trust_their_locks_for_too_long_are_found_out(
    hosts: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(holders, "PROGRAM", ("-c", TRUSTING))
    fault = Fault(Kind("trust", 0.01, 0.01), "a trusting holder", with_lock, overtaken)
    finished = break_with(hosts, "trusting", fault)
    assert any("before" in wrong for wrong in finished.wrong), finished.wrong
    assert hosts.holders.complaints() == []  # so that the next test on these hosts is not blamed
