"""Made-up statuses, samples and view models of clusters."""

from __future__ import annotations

import datetime as dt
import math
from typing import Any

from anchor.tui.model.cluster import FailureCause, Sample, build_cluster
from anchor.tui.model.rates import ClusterRates
from anchor.tui.model.status import Event, parse_events, parse_status
from anchor.tui.model.view_model import ViewModel

NOW = 100_000.0
CLOCK = dt.datetime(2026, 12, 17, 12, 4, 7, tzinfo=dt.UTC)


def status(node_id: str, leader_id: str | None, others: dict[str, int]) -> dict[str, Any]:
    """Return a node's ``/status``. ``others`` maps the other members to their lag."""
    number = int(node_id.removeprefix("node"))
    leads = node_id == leader_id
    last = 1_284_906
    return {
        "node_id": node_id,
        "cluster_id": "c1",
        "role": "leader" if leads else "follower",
        "term": 7,
        "leader_id": leader_id,
        "commit_index": last,
        "applied_index": last,
        "last_log_index": last,
        "first_log_index": 1_280_001,
        "snapshot_index": 1_282_500,
        "snapshot_time": "2026-12-17T12:02:07+00:00",
        "address": f"10.0.0.{number}:7001",
        "http_address": f"10.0.0.{number}:8001",
        "sessions": 12,
        "version": "0.1.0",
        "protocol_version": 3,
        "uptime_seconds": 86_400.0 * number,
        "disk": {
            "free_bytes": 77 << 30, "reserve_bytes": 32 << 20, "used_bytes": (90 + number) << 20,
            "directory_bytes": (180 + number) << 20,
            "quota_bytes": 0, "full": False, "over_quota": False,
        },
        "requests": {
            "writes": 0, "reads": 0, "write_ms": {"p50": 1.18, "p99": 3.9 + number / 10},
            "read_ms": {"p50": 0.42, "p99": 1.1},
        },
        "peers": [
            {
                "id": other,
                "role": "leader" if other == leader_id else "follower",
                "connected": True,
                "match_index": last - lag if leads else None,
                "last_contact_ms": 31.0 if leads or other == leader_id else None,
                "round_trip_ms": 0.38 if leads else None,
                "address": f"10.0.0.{other[4:]}:7001",
                "http_address": f"10.0.0.{other[4:]}:8001",
            }
            for other, lag in others.items()
        ],
    }  # fmt: skip


def samples(
    leader_id: str | None, lags: dict[str, int], down: dict[str, float] | None = None, **fields: Any
) -> list[Sample]:
    """Return a sample of each member. ``down`` maps members to their seconds of downtime."""
    down = down or {}
    result = []
    for node_id in lags:
        others = {other: lag for other, lag in lags.items() if other != node_id}
        response = status(node_id, leader_id, others) | fields
        for peer in response["peers"]:
            if peer["id"] in down:
                peer["connected"] = False
        seconds = down.get(node_id)
        result.append(
            Sample(
                f"10.0.0.{node_id[4:]}:8001",
                parse_status(response),
                received_at=NOW - (seconds or 0.2),
                failing_since=None if seconds is None else NOW - seconds,
                error="" if seconds is None else "connection refused",
                cause=FailureCause.OTHER if seconds is None else FailureCause.NOT_LISTENING,
            )
        )
    return result


def rates(node_ids: list[str]) -> ClusterRates:
    """Return five minutes of wave-shaped request rates, highest on the first node."""
    cluster_rates = ClusterRates()
    for number, node_id in enumerate(node_ids, 1):
        writes = reads = 0.0
        for second in range(300):
            now = NOW - 300 + second
            wave = 1 + 0.6 * math.sin(second / 23) + 0.2 * math.sin(second / 5 + number)
            writes += 1600 * wave / number
            reads += 4000 * (1.2 + 0.5 * math.sin(second / 31 + number))
            slow = 12.0 if second % 97 < 3 else 3.9
            requests = {
                "writes": int(writes), "reads": int(reads), "write_ms": {"p50": 1.18, "p99": slow},
                "read_ms": {"p50": 0.42, "p99": 1.1},
            }  # fmt: skip
            cluster_rates.record(node_id, now, parse_status({"requests": requests})["requests"])
    return cluster_rates


EVENTS = [
    ("12:02:07", "node1", "snapshot", "took a snapshot as of entry 1,282,500", {}),
    ("12:02:09", "node3", "snapshot", "took a snapshot as of entry 1,282,500", {}),
    ("12:03:40", "node1", "node", "is stopping", {}),
    ("12:03:41", "node3", "election", "asks for votes in term 7: a majority would elect it", {}),
    ("12:03:41", "node2", "election", "became leader of term 7, after 1.21 s without a leader", {}),
    ("12:03:41", "node3", "election", "follows node2 in term 7, after 1.22 s without a leader",
     {"role": "follower", "leader_id": "node2"}),
    ("12:03:52", "node1", "node", "started: anchor 0.1.0", {}),
]  # fmt: skip


def parse_event(fields: dict[str, object], node_id: str) -> Event:
    """Parse one event of this node."""
    (event,), _ = parse_events({"events": [{**fields, "node_id": node_id}]}, 0)
    return event


def events() -> tuple[Event, ...]:
    """Return the events of an election."""
    return tuple(
        parse_event(
            {"time": f"2026-12-17T{time}.000Z", "kind": kind, "message": message, **fields}, node_id
        )
        for time, node_id, kind, message, fields in EVENTS
    )


def view_model(
    leader_id: str | None, lags: dict[str, int], down: dict[str, float] | None = None, **fields: Any
) -> ViewModel:
    """Return a complete view model."""
    return ViewModel(
        NOW,
        CLOCK,
        build_cluster(samples(leader_id, lags, down, **fields), NOW),
        rates(list(lags)),
        events(),
        leader_since=NOW - 26,
    )
