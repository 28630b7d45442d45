"""A slice of ``python -m tests.soak``: fault by fault, then all at once; and what must be found."""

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
# One after the other, each in a time of its own: all rounds begin and end alike, which takes longer
# than most faults. Where a disk is full, watches may be told that what they want is forgotten.
FAULTS = {
    "deaths": [
        "kill -9 of the leader",
        "kill -9 of all",
        "power cut of the leader",
        "power cut of all",
    ],
    "fronts": [
        "a front process killed",
        "all front processes killed",
        "a front process paused",
        "the node behind front processes killed",
    ],
    "disks": ["slow fsync of the leader", "failing fsync of one", "one replaced"],
    "room": ["full disk of the leader"],
    "silence": [
        "pause of the leader",
        "the leader cut off",
        "one in between",
        "the leader does not hear",
        "one flapping",
    ],
    "holders": ["a holder stopped", "kill -9 of a holder", "a holder cut off"],
}


@pytest.fixture(scope="module")
def hosts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Hosts]:
    """Three, for all tests: each heals what it broke."""
    with Hosts(tmp_path_factory.mktemp("hosts")) as running:
        yield running


def break_with(
    hosts: Hosts, name: str, *faults: Fault, consistencies: Sequence[str] = CONSISTENCIES
) -> Round:
    """Have them happen while clients read and write, but for those that cannot happen here."""
    obstacles = {fault: fault.kind.obstacle() for fault in faults}
    possible = [fault for fault, why in obstacles.items() if why is None]
    if not possible:
        pytest.skip(", ".join(filter(None, obstacles.values())))
    finished = Round(hosts, name, [possible], consistencies)
    finished.run()
    return finished


def assert_well(finished: Round, hosts: Hosts) -> None:
    """Nothing was wrong, and there was something to be wrong."""
    wrong = [*map(str, finished.violations), *finished.wrong]
    assert not wrong, "\n".join(
        [*wrong, *(what for _, what in finished.diary), hosts.cluster.logs()]
    )
    assert finished.acknowledged > 0


@pytest.mark.parametrize("name", FAULTS)
def test_nothing_acknowledged_is_lost_and_nothing_old_is_read(hosts: Hosts, name: str) -> None:
    """With one fault at a time."""
    finished = break_with(hosts, name, *(BY_NAME[each] for each in FAULTS[name]))
    assert_well(finished, hosts)
    if left_out := set(FAULTS[name]) - {fault.name for fault in finished.struck}:
        pytest.skip(f"all was well, but some cannot happen here: {', '.join(sorted(left_out))}")


def test_nothing_is_lost_nor_old_with_all_faults_mixed(hosts: Hosts) -> None:
    """A host is struck while the network is broken, and the other way round."""
    agenda = Agenda(None, MIXED_SECONDS, "mixed")
    lanes = [agenda.deal(lane, MIXED_SECONDS) for lane in possible_lanes()]
    finished = Round(hosts, "mixed", lanes)
    finished.run()
    assert_well(finished, hosts)


@contextmanager
def overruled(target: Target) -> Iterator[None]:
    """The others have another leader, and write."""
    with cut_off(target):
        target.await_service()
        yield


def test_stale_reads_are_found_out(hosts: Hosts) -> None:
    """So that a run in which nothing is found means something."""
    kind = Kind("stale", 3.0, 3.0, no_rules)
    fault = Fault(kind, "a leader overruled", leader, overruled)
    finished = break_with(hosts, "stale", fault, consistencies=("stale",))
    assert finished.violations
    assert not any(violation.undecided for violation in finished.violations)


@contextmanager
def lying_disks(target: Target) -> Iterator[None]:
    """Each says that it has written what it has not; then the power is cut."""
    with ExitStack() as stack:
        for host in target.victims:
            stack.enter_context(host.fsync_does("lie"))
        target.await_service()
        yield
        stack.enter_context(without_power(target))


def test_disks_that_lose_what_they_promised_are_found_out(tmp_path: Path) -> None:
    """The same: a node that did not sync at all would be found out too."""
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
    """Stop one who believes that he has a lock, until somebody else has it too."""
    holders = target.hosts.holders

    def is_overtaken() -> bool:
        return any(map(overtakes, holders.having_locks()))

    def overtakes(holder: Holder) -> bool:
        """Whether somebody did; not if he had let go of the lock by the time that he stopped."""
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
    """The same, of locks: who was stopped goes on as if nobody else had come."""
    monkeypatch.setattr(holders, "PROGRAM", ("-c", TRUSTING))
    fault = Fault(Kind("trust", 0.01, 0.01), "a trusting holder", with_lock, overtaken)
    finished = break_with(hosts, "trusting", fault)
    assert any("before" in wrong for wrong in finished.wrong), finished.wrong
    assert hosts.holders.complaints() == []  # whichever test has these hosts next is not blamed
