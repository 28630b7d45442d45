"""The fault schedule hands out exactly the requested faults."""

from __future__ import annotations

from collections import Counter

import pytest

from tests.soak.faults.catalog import HOSTS, LANES, NETWORK
from tests.soak.faults.schedule import FaultSchedule, split_counts

pytestmark = pytest.mark.system


def test_each_kind_is_drawn_as_often_as_requested() -> None:
    wanted = {"kill": 30, "disk": 5, "partition": 7}
    schedule = FaultSchedule(wanted, 60, "seed")
    drawn = [fault for lane in LANES for fault in schedule.draw_faults(lane, 60)]
    assert Counter(fault.kind.name for fault in drawn) == wanted
    assert schedule.is_done()


def test_lanes_share_no_kind() -> None:
    """This lets each lane draw from the schedule independently."""
    assert not {fault.kind.name for fault in HOSTS} & {fault.kind.name for fault in NETWORK}


def test_stopped_or_expired_schedule_yields_no_faults() -> None:
    schedule = FaultSchedule(None, 60, "seed")
    faults = schedule.draw_faults(HOSTS, 60)
    next(faults)
    schedule.stop()
    assert list(faults) == []
    assert list(FaultSchedule(None, 0, "seed").draw_faults(HOSTS, 60)) == []


def test_counts_are_split_exactly_among_clusters() -> None:
    assert split_counts({"kill": 5, "power": 1}, 2) == [
        {"kill": 3, "power": 1},
        {"kill": 2, "power": 0},
    ]
    assert split_counts(None, 2) == [None, None]
