"""Combining poll results, discovering members and deriving rates."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.tui.model.collector import Observatory
from anchor.tui.model.poller import Answered, Failed, Happened
from anchor.tui.model.rates import Flow, Traffic, total_of
from anchor.tui.model.status import Requests, read_event, read_events, read_status
from anchor.tui.views.event_list import first_told
from tests.tui.clusters import CLOCK, NOW, status

if TYPE_CHECKING:
    from anchor.tui.model.status import Status


def said(node_id: str, leader_id: str | None = "node2") -> Status:
    """Return the status of a member of a cluster of three."""
    return read_status(
        status(node_id, leader_id, {f"node{n}": 0 for n in (1, 2, 3) if node_id != f"node{n}"})
    )


def test_members_are_found_through_the_first_that_answers() -> None:
    """Each is polled once, at the given address if there is one."""
    observatory = Observatory(["localhost:8001", "localhost:8002"])
    assert observatory.endpoints() == ("localhost:8001", "localhost:8002")
    observatory.take(Answered("localhost:8001", NOW, said("node1")))
    assert set(observatory.endpoints()) == {
        "localhost:8001", "localhost:8002", "10.0.0.2:8001", "10.0.0.3:8001",
    }  # fmt: skip
    observatory.take(Answered("localhost:8002", NOW, said("node2")))
    observatory.take(Answered("10.0.0.3:8001", NOW, said("node3")))
    watched = {"localhost:8001", "localhost:8002", "10.0.0.3:8001"}
    assert set(observatory.endpoints()) == watched
    observatory.take(Failed("localhost:8001", NOW + 1, "gone"))
    assert set(observatory.endpoints()) == watched


def test_an_address_that_is_none_is_not_watched() -> None:
    observatory = Observatory(["a:1"])
    for address in ("", "nonsense", "h:99999", "a b:1"):
        answer = {"node_id": "n1", "peers": [{"id": "n2", "http_address": address}]}
        observatory.take(Answered("a:1", NOW, read_status(answer)))
        assert observatory.endpoints() == ("a:1",)


def test_an_answer_about_events_may_be_anything() -> None:
    assert read_events({}, 7) == ((), 7)
    assert read_events({"events": [3, None], "next": "x"}, 7) == ((), 7)
    assert read_events({"events": [{"message": "x"}], "next": 8}, 7)[1] == 8


def test_requests_go_to_the_leader_first_and_to_the_dead_last() -> None:
    observatory = Observatory(["a:1", "b:2", "c:3"])
    for endpoint, node_id in (("a:1", "node1"), ("b:2", "node2"), ("c:3", "node3")):
        observatory.take(Answered(endpoint, NOW, said(node_id)))
    observatory.take(Failed("a:1", NOW, "gone"))
    assert observatory.addresses() == ("b:2", "c:3", "a:1")


def test_keys_are_followed_at_the_node_that_is_looked_at() -> None:
    observatory = Observatory(["a:1", "b:2", "c:3"])
    for endpoint, node_id in (("a:1", "node1"), ("b:2", "node2"), ("c:3", "node3")):
        observatory.take(Answered(endpoint, NOW, said(node_id)))
    assert observatory.endpoint_of("node3") == "c:3"
    observatory.take(Failed("c:3", NOW, "gone"))
    assert observatory.endpoint_of("node3") == observatory.endpoint_of("nobody") == "b:2"


def test_the_time_without_a_leader_is_counted_from_when_it_was_lost() -> None:
    observatory = Observatory(["a:1"])
    observatory.take(Answered("a:1", NOW, said("node1")))
    assert observatory.report(NOW, CLOCK).leader_since is None
    observatory.take(Answered("a:1", NOW + 5, said("node1", None)))
    assert observatory.report(NOW + 7, CLOCK).leader_since == NOW + 5
    observatory.take(Answered("a:1", NOW + 8, said("node1", "node3")))
    assert observatory.report(NOW + 9, CLOCK).leader_since == NOW + 8


def test_events_of_all_nodes_are_one_story() -> None:
    observatory = Observatory(["a:1", "b:2"])
    for endpoint, node_id, seconds in (("a:1", "node1", (1, 3)), ("b:2", "node2", (2,))):
        observatory.take(Answered(endpoint, NOW, said(node_id)))
        events = [
            read_event({"time": f"2026-12-17T12:00:0{second}Z", "message": str(second)}, "")
            for second in seconds
        ]
        observatory.take(Happened(endpoint, tuple(events)))
    told = observatory.report(NOW, CLOCK).events
    assert [(event.message, event.node_id) for event in told] == [
        ("1", "node1"), ("2", "node2"), ("3", "node1"),
    ]  # fmt: skip


def test_what_every_member_tells_is_shown_once() -> None:
    told = [
        read_event({"time": f"2026-12-17T12:00:{second}Z", "message": "node3 is a voter"}, node)
        for second, node in (("01", "node1"), ("02", "node2"), ("02", "node3"), ("30", "node2"))
    ]  # fmt: skip
    assert [event.node_id for event in first_told(told)] == ["node1", "node2"]


def test_rates_come_from_counters() -> None:
    flow = Flow()

    def rate_after(seconds: int, total: int) -> float | None:
        flow.note(NOW + seconds, total, None, None)
        return flow.rate

    assert rate_after(0, 1000) is None
    assert rate_after(2, 1500) == 250
    assert flow.rates.columns(NOW + 3, 3, 1) == [None, 250, 250]
    assert rate_after(3, 40) == 40  # the node restarted
    assert rate_after(60, 90) is None  # the gap is too long


def test_the_cluster_does_what_its_members_do() -> None:
    traffic = Traffic()
    for node_id, writes in (("node1", 10), ("node2", 30)):
        traffic.note(node_id, NOW, Requests(writes=0))
        answer = {"requests": {"writes": writes, "write_ms": {"p50": 1.0, "p99": writes}}}
        traffic.note(node_id, NOW + 1, read_status(answer).requests)
    total = total_of(traffic.writes)
    assert (total.rate, total.p50_ms, total.p99_ms) == (40, 1.0, 30)
    traffic.fall_silent("node2")
    assert total_of(traffic.writes).rate == 10
