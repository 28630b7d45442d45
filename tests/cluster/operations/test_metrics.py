"""Every metric of a real node changes when the thing that it measures changes."""

from __future__ import annotations

import json
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families

from anchor.etcd import etcd_pb2 as pb
from tests.support.cluster.processes import RESPONSE_SECONDS, Cluster, NodeProcess, running_cluster
from tests.support.etcd.servers import Stubs
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

FLAGS = ("--snapshot-entries", "50", "--snapshot-bytes", "256KiB")
LARGE = bytes(1 << 20)
LARGE_VALUES = 18  # together they exceed the leader's log cache

# Metrics that are constant while a node runs, or depend on its environment. Those that belong to
# the node are covered by tests/node/monitoring/test_health.py.
NOT_EXERCISED = {
    "anchor_auth_tokens_expiring",  # tests/api/auth/test_audit_records.py
    "anchor_disk_free_bytes",
    "anchor_disk_full",
    "anchor_disk_reserve_bytes",
    "anchor_event_loop_stall_max_seconds",
    "anchor_limit_largest_holder",  # these three: tests/diagnostics/doctor/test_limits.py
    "anchor_limit_size",
    "anchor_limit_used",
    "anchor_log_lines_dropped",
    "anchor_network_snapshot_send_failures",
    "anchor_overload_heaviest_client",  # these two: tests/diagnostics/doctor/test_overload.py
    "anchor_overload_refusals",
    "anchor_job_problem",  # tests/api/kv/test_jobs.py
    "anchor_rollout_failed",  # tests/api/admin/test_key_searches.py
    "anchor_rollout_paused",  # the same
    "anchor_search_incomplete",  # tests/api/admin/test_search_stories.py
    "anchor_server_dead_members_removed",
    "anchor_server_id",
    "anchor_server_is_learner",
    "anchor_server_quota_backend_bytes",
    "anchor_server_quota_exceeded",
    "anchor_server_vacancies",  # tests/cluster/members/test_changes.py
    "anchor_server_version",
    "anchor_service_instances",  # tests/api/kv/test_service_states.py
    "etcd_server_version",
    "process_max_fds",
    "process_start_time_seconds",
}


class MetricTracker:
    """Scrapes nodes and records which metric families have changed."""

    def __init__(self) -> None:
        self.families: set[str] = set()
        self.changed: set[str] = set()

    def scrape(self, node: NodeProcess) -> dict[str, float]:
        """Return the sum of each family's samples, or the observation count of a histogram."""
        code, _, body = node.request("GET", "/metrics")
        assert code == 200
        values: dict[str, float] = {}
        for family in text_string_to_metric_families(body.decode()):
            self.families.add(family.name)
            suffix = "_count" if family.type == "histogram" else ""
            values[family.name] = sum(
                sample.value for sample in family.samples if sample.name.endswith(suffix)
            )
        return values

    @contextmanager
    def rising(self, node: NodeProcess, *names: str) -> Iterator[None]:
        """Check that these metrics increase soon after the block."""
        with self._changing(node, names, 1):
            yield

    @contextmanager
    def falling(self, node: NodeProcess, *names: str) -> Iterator[None]:
        """Check that these metrics decrease soon after the block."""
        with self._changing(node, names, -1):
            yield

    @contextmanager
    def _changing(
        self, node: NodeProcess, names: tuple[str, ...], direction: int
    ) -> Iterator[None]:
        before = self.scrape(node)
        yield
        waiting = set(names)

        def have_changed() -> bool:
            now = self.scrape(node)
            waiting.difference_update(
                [name for name in waiting if direction * (now[name] - before[name]) > 0]
            )
            return not waiting

        try:
            eventually("the metrics change", have_changed)
        except AssertionError:
            raise AssertionError(
                f"on {node.node_id} these metrics did not change: {waiting}"
            ) from None
        self.changed.update(names)


def write(node: NodeProcess, count: int = 30, value: bytes = b"v") -> None:
    """Write some keys."""
    for number in range(count):
        assert node.request("PUT", f"/kv/{number}", value)[0] == 200


def status_field(node: NodeProcess, name: str) -> int:
    """Return a numeric field of ``GET /status``."""
    status = node.status()
    assert status is not None
    return int(status[name])


def serve_clients(tracker: MetricTracker, leader: NodeProcess) -> None:
    """Exercise the metrics of client requests."""
    with tracker.rising(
        leader,
        "anchor_server_proposals_committed",
        "etcd_server_request_duration_seconds",
        "etcd_server_proposals_committed",
        "anchor_server_proposals_applied",
        "etcd_server_proposals_applied",
        "anchor_server_request_duration_seconds",
        "anchor_server_commit_duration_seconds",
        "anchor_server_apply_duration_seconds",
        "anchor_server_hub_lag_seconds",
        "anchor_disk_wal_fsync_duration_seconds",
        "etcd_disk_wal_fsync_duration_seconds",
        "anchor_network_peer_round_trip_time_seconds",
        "etcd_network_peer_round_trip_time_seconds",
        "anchor_network_peer_sent_bytes",
        "etcd_network_peer_sent_bytes",
        "anchor_network_peer_received_bytes",
        "etcd_network_peer_received_bytes",
        "anchor_mvcc_keys",
        "anchor_mvcc_current_revision",
        "anchor_mvcc_history_size_bytes",
        "anchor_log_entries",
        "anchor_log_size_bytes",
        "anchor_http_requests",
        "process_cpu_seconds",
    ):
        write(leader)
    with tracker.rising(leader, "anchor_http_refusals"):
        page = {"Origin": "https://elsewhere.example"}
        assert leader.request("PUT", "/kv/0", b"v", page)[0] == 403
    with tracker.rising(leader, "anchor_server_sessions"):
        assert leader.request("POST", "/sessions")[0] == 201
    with tracker.rising(leader, "anchor_mvcc_compact_revision"):
        body = json.dumps({"revision": status_field(leader, "revision")}).encode()
        assert leader.request("POST", "/compact", body)[0] == 200
    watcher = HTTPConnection(leader.host, leader.http_port)
    with closing(watcher), tracker.rising(leader, "anchor_mvcc_watchers"):
        watcher.request("GET", "/watch")
        response = watcher.getresponse()
    response.close()
    # Otherwise its file descriptor would be counted in the baseline below.
    eventually(
        "the watch is closed", lambda: tracker.scrape(leader)["anchor_http_connections"] == 1
    )
    with (
        ExitStack() as listeners,
        tracker.rising(
            leader, "anchor_http_event_listeners", "anchor_http_connections", "process_open_fds"
        ),
    ):
        for _ in range(10):  # more than the descriptors that the node closes meanwhile
            listener = listeners.enter_context(closing(leader.connection(RESPONSE_SECONDS)))
            listener.request("GET", "/events", headers={"Accept": "text/event-stream"})


def serve_etcd_clients(tracker: MetricTracker, leader: NodeProcess) -> None:
    """Exercise the metrics of the gRPC server, and check that members have etcd's IDs."""
    with (
        Stubs(f"{leader.host}:{leader.http_port}") as stubs,
        tracker.rising(
            leader,
            "grpc_server_started",
            "grpc_server_handled",
            "etcd_network_client_grpc_received_bytes",
            "etcd_network_client_grpc_sent_bytes",
        ),
    ):
        members = stubs.call(pb.MemberListRequest()).members
    families = text_string_to_metric_families(leader.request("GET", "/metrics")[2].decode())
    assert {sample.labels.get("To") for family in families for sample in family.samples} == {
        None,
        *(f"{member.ID:x}" for member in members if member.name != leader.node_id),
    }


def restart_member(tracker: MetricTracker, leader: NodeProcess, stopped: NodeProcess) -> None:
    """Exercise the metrics of a member that is down and then catches up by snapshot."""
    with (
        tracker.falling(leader, "anchor_network_active_peers", "anchor_server_quorum_margin"),
        tracker.rising(leader, "anchor_network_peer_last_contact_seconds"),
        tracker.rising(
            leader, "anchor_network_peer_sent_failures", "etcd_network_peer_sent_failures"
        ),
    ):
        stopped.kill()
    missed = status_field(leader, "last_log_index") + 1
    with tracker.rising(
        leader,
        "anchor_network_peer_lag_entries",
        "anchor_snapshot_save_duration_seconds",
        "anchor_snapshot_last_included_index",
        "anchor_snapshot_timestamp_seconds",
        "anchor_mvcc_db_total_size_in_bytes",
        "etcd_mvcc_db_total_size_in_bytes",
        "anchor_mvcc_db_total_size_in_use_in_bytes",
        "etcd_mvcc_db_total_size_in_use_in_bytes",
        "anchor_server_events",
        "process_resident_memory_bytes",
        "process_virtual_memory_bytes",
    ):
        write(leader, LARGE_VALUES, LARGE)
    # Snapshots are rate-limited, more so on a slow disk.
    eventually("the log is compacted", lambda: status_field(leader, "first_log_index") > missed)
    with tracker.rising(leader, "anchor_network_snapshot_send_success"):
        stopped.start()
        eventually("the node restarts", stopped.status)
    received = "anchor_network_snapshot_receive_success"
    eventually("the node receives a snapshot", lambda: tracker.scrape(stopped)[received])
    tracker.changed.add(received)


def transfer_leadership(tracker: MetricTracker, leader: NodeProcess) -> None:
    """Exercise the metrics of a leadership transfer."""
    with (
        tracker.falling(leader, "anchor_server_is_leader", "etcd_server_is_leader"),
        tracker.rising(
            leader,
            "anchor_server_term",
            "anchor_server_leader_changes_seen",
            "etcd_server_leader_changes_seen",
        ),
    ):
        assert leader.request("POST", "/leader", b"{}")[0] == 200


def lose_the_quorum(tracker: MetricTracker, cluster: Cluster, leader: NodeProcess) -> None:
    """Exercise the metrics of a lost quorum and failing writes."""
    others = [node for node in cluster.nodes if node is not leader]
    with (
        tracker.falling(
            leader, "anchor_server_has_leader", "etcd_server_has_leader", "anchor_server_ready"
        ),
        tracker.rising(leader, "anchor_server_leaderless_seconds"),
    ):
        for node in others:
            node.kill()
    client = threading.Thread(target=leader.request, args=("PUT", "/kv/late", b"v"))
    with tracker.rising(leader, "anchor_server_proposals_failed", "etcd_server_proposals_failed"):
        with tracker.rising(
            leader, "anchor_server_proposals_pending", "etcd_server_proposals_pending"
        ):
            client.start()
        client.join()


def test_every_metric_changes_with_what_it_measures(tmp_path: Path) -> None:
    """A new metric must be exercised here or listed as untested."""
    tracker = MetricTracker()
    with running_cluster(tmp_path, 3, *FLAGS) as cluster:
        leader = cluster.leader()
        stopped = next(node for node in cluster.nodes if node is not leader)
        serve_clients(tracker, leader)
        serve_etcd_clients(tracker, leader)
        restart_member(tracker, leader, stopped)
        cluster.wait_until_caught_up()
        transfer_leadership(tracker, leader)
        lose_the_quorum(tracker, cluster, cluster.leader())
    assert tracker.families - tracker.changed == NOT_EXERCISED


def test_a_paused_node_reports_a_stall_on_the_wall_clock_only(tmp_path: Path) -> None:
    """A pause uses no CPU time, so it does not raise the alert."""
    with running_cluster(tmp_path, 1) as cluster:
        (node,) = cluster.nodes
        node.pause()
        time.sleep(1.5)  # the length of the pause
        node.resume()

        def stalls() -> dict[str, float]:
            families = text_string_to_metric_families(node.request("GET", "/metrics")[2].decode())
            (family,) = (each for each in families if "event_loop_stall" in each.name)
            return {sample.labels["clock"]: sample.value for sample in family.samples}

        eventually("the pause is reported", lambda: stalls()["wall"] > 1)
        assert 0 < stalls()["cpu"] < 1
