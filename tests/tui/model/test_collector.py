"""Combining poll results, discovering members and deriving rates."""

from __future__ import annotations

from anchor.documents.status import Status
from anchor.tui.model.collector import Collector
from anchor.tui.model.poller import EventsReceived, PollFailed, StatusReceived
from anchor.tui.model.rates import ClusterRates, RequestStats, total_of
from anchor.tui.model.status import Event, parse_events, parse_status
from anchor.tui.views.events import without_duplicates
from tests.tui.clusters import CLOCK, NOW, parse_event, status


def status_of(node_id: str, leader_id: str | None = "node2") -> Status:
    """Return the status of a member of a cluster of three."""
    return parse_status(
        status(node_id, leader_id, {f"node{n}": 0 for n in (1, 2, 3) if node_id != f"node{n}"})
    )


def test_members_are_discovered_through_the_first_reachable_endpoint() -> None:
    """Each is polled once, at the given address if there is one."""
    collector = Collector(["localhost:8001", "localhost:8002"])
    assert collector.endpoints() == ("localhost:8001", "localhost:8002")
    collector.record(StatusReceived("localhost:8001", NOW, status_of("node1")))
    assert set(collector.endpoints()) == {
        "localhost:8001", "localhost:8002", "10.0.0.2:8001", "10.0.0.3:8001",
    }  # fmt: skip
    collector.record(StatusReceived("localhost:8002", NOW, status_of("node2")))
    collector.record(StatusReceived("10.0.0.3:8001", NOW, status_of("node3")))
    polled = {"localhost:8001", "localhost:8002", "10.0.0.3:8001"}
    assert set(collector.endpoints()) == polled
    collector.record(PollFailed("localhost:8001", NOW + 1, "gone"))
    assert set(collector.endpoints()) == polled


def test_a_malformed_address_is_not_polled() -> None:
    collector = Collector(["a:1"])
    for address in ("", "nonsense", "h:99999", "a b:1"):
        response = {"node_id": "n1", "peers": [{"id": "n2", "http_address": address}]}
        collector.record(StatusReceived("a:1", NOW, parse_status(response)))
        assert collector.endpoints() == ("a:1",)


def test_a_malformed_events_response_keeps_the_position() -> None:
    assert parse_events({}, 7) == ((), 7)
    assert parse_events({"events": [3, None], "next": "x"}, 7) == ((), 7)
    assert parse_events({"events": [{"message": "x"}], "next": 8}, 7)[1] == 8


def test_requests_go_to_the_leader_first_and_to_unreachable_nodes_last() -> None:
    collector = Collector(["a:1", "b:2", "c:3"])
    for endpoint, node_id in (("a:1", "node1"), ("b:2", "node2"), ("c:3", "node3")):
        collector.record(StatusReceived(endpoint, NOW, status_of(node_id)))
    collector.record(PollFailed("a:1", NOW, "gone"))
    assert collector.addresses() == ("b:2", "c:3", "a:1")


def test_keys_are_watched_on_the_selected_node_if_it_is_reachable() -> None:
    collector = Collector(["a:1", "b:2", "c:3"])
    for endpoint, node_id in (("a:1", "node1"), ("b:2", "node2"), ("c:3", "node3")):
        collector.record(StatusReceived(endpoint, NOW, status_of(node_id)))
    assert collector.endpoint_of("node3") == "c:3"
    collector.record(PollFailed("c:3", NOW, "gone"))
    assert collector.endpoint_of("node3") == collector.endpoint_of("nobody") == "b:2"


def test_leader_since_is_the_time_of_the_last_observed_change() -> None:
    collector = Collector(["a:1"])
    collector.record(StatusReceived("a:1", NOW, status_of("node1")))
    assert collector.view_model(NOW, CLOCK).leader_since is None
    collector.record(StatusReceived("a:1", NOW + 5, status_of("node1", None)))
    assert collector.view_model(NOW + 7, CLOCK).leader_since == NOW + 5
    collector.record(StatusReceived("a:1", NOW + 8, status_of("node1", "node3")))
    assert collector.view_model(NOW + 9, CLOCK).leader_since == NOW + 8


def test_events_of_all_nodes_are_merged_by_time() -> None:
    collector = Collector(["a:1", "b:2"])
    for endpoint, node_id, seconds in (("a:1", "node1", (1, 3)), ("b:2", "node2", (2,))):
        collector.record(StatusReceived(endpoint, NOW, status_of(node_id)))
        events = [
            parse_event({"time": f"2026-12-17T12:00:0{second}Z", "message": str(second)}, "")
            for second in seconds
        ]
        collector.record(EventsReceived(endpoint, tuple(events)))
    merged = collector.view_model(NOW, CLOCK).events
    assert [(event.message, event.node_id) for event in merged] == [
        ("1", "node1"), ("2", "node2"), ("3", "node1"),
    ]  # fmt: skip


def test_an_event_of_several_nodes_is_shown_once_unless_it_recurs() -> None:
    merged = [
        parse_event({"time": f"2026-12-17T12:00:{second}Z", "message": "node3 is a voter"}, node)
        for second, node in (("01", "node1"), ("02", "node2"), ("02", "node3"), ("30", "node2"))
    ]  # fmt: skip
    assert [event.node_id for event in without_duplicates(merged)] == ["node1", "node2"]


def test_rates_are_derived_from_counters_across_restarts_and_gaps() -> None:
    stats = RequestStats()

    def rate_after(seconds: int, total: int) -> float | None:
        stats.record(NOW + seconds, total, None, None)
        return stats.rate

    assert rate_after(0, 1000) is None
    assert rate_after(2, 1500) == 250
    assert stats.rates.columns(NOW + 3, 3, 1) == [None, 250, 250]
    assert rate_after(3, 40) == 40  # the node restarted
    assert rate_after(60, 90) is None  # the gap is too long


def test_cluster_rates_are_summed_and_latency_is_that_of_the_slowest_node() -> None:
    rates = ClusterRates()
    for node_id, writes in (("node1", 10), ("node2", 30)):
        rates.record(node_id, NOW, parse_status({})["requests"])
        response = {"requests": {"writes": writes, "write_ms": {"p50": 1.0, "p99": writes}}}
        rates.record(node_id, NOW + 1, parse_status(response)["requests"])
    total = total_of(rates.writes)
    assert (total.rate, total.p50_ms, total.p99_ms) == (40, 1.0, 30)
    rates.mark_unreachable("node2")
    assert total_of(rates.writes).rate == 10


def test_events_that_a_restarted_poller_reads_again_are_listed_once() -> None:
    collector = Collector(["a:1"])
    for numbers in (1, 2), (2, 3):
        collector.record(EventsReceived("a:1", tuple(map(Event, numbers))))
    assert [each.number for each in collector.view_model(NOW, CLOCK).events] == [1, 2, 3]
