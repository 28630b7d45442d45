"""A short soak: each fault alone, all faults mixed, and injected bugs that must be detected."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from tests.soak.checks.restores import RestoreCheck, archive_flags
from tests.soak.faults.catalog import BY_NAME, Fault, Kind, possible_lanes
from tests.soak.faults.holder import current_holder, paused
from tests.soak.faults.host import without_power
from tests.soak.faults.network import isolated
from tests.soak.faults.schedule import FaultSchedule
from tests.soak.faults.victims import FaultContext, Target, all_nodes, leader
from tests.soak.hosts import HANG_TIMEOUT_SECONDS, TIMEOUT_FLAGS, Hosts
from tests.soak.pacing import Pace
from tests.soak.rounds import CONSISTENCIES, Round
from tests.soak.support import assert_passed
from tests.soak.workloads import lock_holders as holders
from tests.soak.workloads.lock_holders import Holder
from tests.support.cluster.loop_disk import unavailable_reason as no_disks
from tests.support.cluster.network import unavailable_reason as no_rules
from tests.support.plugins.seeds import SEED
from tests.support.waiting import POLL_SECONDS, eventually

pytestmark = [pytest.mark.system, pytest.mark.long]

MIXED_SECONDS = 12.0
# Faults are grouped into rounds, because a round's setup and checks take longer than most faults. A
# full disk has its own round, because it allows watches to end with ``compacted``.
FAULTS = {
    "crashes": [
        "kill -9 of the leader",
        "kill -9 of all",
        "kill -9 of a main process",
        "power cut of the leader",
        "power cut of all",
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
# Paced clients write less, and snapshots must still overlap the faults.
PACED_FLAGS = (*TIMEOUT_FLAGS, "--snapshot-entries", "150")


@pytest.fixture(scope="module")
def hosts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Hosts]:
    """Three hosts shared by all tests. Each test heals its faults."""
    directory = tmp_path_factory.mktemp("hosts")
    with Hosts(directory, flags=(*PACED_FLAGS, *archive_flags(directory))) as running:
        yield running


@pytest.fixture
def pace(monkeypatch: pytest.MonkeyPatch) -> Pace:
    return Pace(monkeypatch)


def run_round(
    hosts: Hosts, name: str, *faults: Fault, consistencies: Sequence[str] = CONSISTENCIES
) -> Round:
    """Run a round with those of the faults that this system can inject."""
    reasons = {fault: fault.kind.unavailable_reason() for fault in faults}
    possible = [fault for fault, reason in reasons.items() if reason is None]
    if not possible:
        pytest.skip(", ".join(filter(None, reasons.values())))
    finished = Round(hosts, name, [possible], consistencies)
    finished.run()
    return finished


@pytest.mark.parametrize("name", FAULTS)
def test_no_lost_write_or_stale_read_with_one_fault_at_a_time(
    hosts: Hosts, name: str, pace: Pace
) -> None:
    throughout = name == "full-disk"  # the nodes must use up the space that they have allocated
    faults = [pace.with_bursts(BY_NAME[each], throughout=throughout) for each in FAULTS[name]]
    finished = run_round(hosts, name, *faults)
    assert_passed(finished, hosts)
    if left_out := set(FAULTS[name]) - {fault.name for fault in finished.injected}:
        reasons = {each: BY_NAME[each].kind.unavailable_reason() for each in sorted(left_out)}
        pytest.skip(f"passed, but could not inject these faults: {reasons}")


def test_no_lost_write_or_stale_read_with_concurrent_faults(hosts: Hosts, pace: Pace) -> None:
    schedule = FaultSchedule(None, MIXED_SECONDS, f"mixed {SEED}")
    lanes = [
        map(pace.with_bursts, schedule.draw_faults(lane, MIXED_SECONDS))
        for lane in possible_lanes()
    ]
    finished, restores = Round(hosts, "mixed", lanes), RestoreCheck(hosts, 3, f"mixed {SEED}")
    with restores.sampling():
        finished.run()
    assert_passed(finished, hosts)
    assert not restores.failures()
    restores.states[1:] = []
    restores.states[0][1][b"never written"] = b"", 1, 1, 1, False
    assert "differs in 1 keys" in restores.failures()[0]


@contextmanager
def deposed(target: Target) -> Iterator[None]:
    """Isolate the leader until the other nodes have elected a new one and accept writes."""
    with isolated(target):
        target.await_service()
        yield


@pytest.mark.extended
def test_stale_reads_are_detected(hosts: Hosts, pace: Pace) -> None:
    """This shows that a passing run is meaningful."""
    kind = Kind("stale", 3.0, 3.0, no_rules)
    fault = pace.with_bursts(Fault(kind, "deposed leader", leader, deposed))
    finished = run_round(hosts, "stale", fault, consistencies=("stale",))
    assert finished.violations
    assert not any(violation.undecided for violation in finished.violations)


@contextmanager
def lying_disks(target: Target) -> Iterator[None]:
    """Make syncs report success without syncing, then cut the power."""
    with ExitStack() as stack:
        for host in target.victims:
            stack.enter_context(host.fsync_fault("lie"))
        target.await_service()
        yield
        stack.enter_context(without_power(target))


@pytest.mark.extended
def test_disks_that_skip_syncs_are_detected(tmp_path: Path, pace: Pace) -> None:
    """A node that never synced would be detected in the same way."""
    fault = Fault(Kind("lie", 1.0, 1.0, no_disks), "lying disks", all_nodes, lying_disks)
    with Hosts(tmp_path) as hosts:
        finished = run_round(hosts, "lying", pace.with_bursts(fault, throughout=True))
    assert finished.violations


TRUSTING_HOLDER = """
import sys
from anchor.client.core import lock_protocol
from tests.soak.workloads.lock_holder import main
lock_protocol.SAFE_FRACTION = 5.0
main(*sys.argv[1:])
"""


@contextmanager
def overtaken(target: FaultContext[Holder]) -> Iterator[None]:
    """Pause a holder that trusts its lock for too long, until another client acquires it."""
    holders = target.hosts.holders

    def is_overtaken() -> bool:
        return any(map(overtakes, holders.current_holders()))

    def overtakes(holder: Holder) -> bool:
        """Return True if that happens, or False if the holder had already released the lock."""
        with paused(target._replace(victims=[holder])):
            while True:
                acquisitions = holders.resource.all_acquisitions()
                own = [each for each in acquisitions if each.holder == holder.instance_name][-1]
                if any(own.token < each.token for each in acquisitions if each.lock == own.lock):
                    return True
                if own.ended < time.monotonic():
                    return False
                time.sleep(POLL_SECONDS)

    eventually("a holder is overtaken", is_overtaken, HANG_TIMEOUT_SECONDS)
    yield


@pytest.mark.extended
@pytest.mark.usefixtures("pace")
def test_holder_that_trusts_its_lock_too_long_is_detected(
    hosts: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(holders, "PROGRAM", ("-c", TRUSTING_HOLDER))
    fault = Fault(Kind("trust", 0.01, 0.01), "a trusting holder", current_holder, overtaken)
    finished = run_round(hosts, "trusting", fault)
    assert any("before" in failure for failure in finished.failures), finished.failures
    assert hosts.holders.new_failures() == []  # so that the next test on these hosts is not blamed
