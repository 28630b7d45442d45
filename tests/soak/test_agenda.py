"""The fault schedule hands out exactly the requested faults."""

from __future__ import annotations

from collections import Counter

from tests.soak.agenda import Agenda, shares
from tests.soak.faults import HOSTS, LANES, NETWORK


def test_each_kind_is_dealt_as_often_as_wanted() -> None:
    wanted = {"kill": 30, "disk": 5, "partition": 7}
    agenda = Agenda(wanted, 60, "seed")
    dealt = [fault for lane in LANES for fault in agenda.deal(lane, 60)]
    assert Counter(fault.kind.name for fault in dealt) == wanted
    assert agenda.is_done()


def test_lanes_share_no_kind() -> None:
    """This lets each lane draw from the schedule independently."""
    assert not {fault.kind.name for fault in HOSTS} & {fault.kind.name for fault in NETWORK}


def test_an_agenda_that_was_stopped_deals_no_more() -> None:
    agenda = Agenda(None, 60, "seed")
    dealing = agenda.deal(HOSTS, 60)
    next(dealing)
    agenda.stop()
    assert list(dealing) == []
    assert list(Agenda(None, 0, "seed").deal(HOSTS, 60)) == []


def test_clusters_share_the_work() -> None:
    assert shares({"kill": 5, "power": 1}, 2) == [{"kill": 3, "power": 1}, {"kill": 2, "power": 0}]
    assert shares(None, 2) == [None, None]
