"""Collects the current values of the metrics in ``metric_definitions.py``.

The node keeps plain numbers, and they are read only when ``/metrics`` is scraped.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

from anchor.backup.timelines import Marker
from anchor.conventions.quorum import count_quorum, parse_witness
from anchor.node.monitoring.health import run_checks
from anchor.node.monitoring.metric_definitions import METRICS, PREFIX, Metric
from anchor.node.recorders.timing import Histogram
from anchor.raft import Role
from anchor.settings import VERSION
from anchor.system.line_writer import dropped_stderr_lines
from anchor.transport.rpc.connection import TRAFFIC

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.node.monitoring.limit_monitor import LimitMonitor
    from anchor.node.monitoring.view import NodeView

type Value = float | Histogram


class Family(NamedTuple):
    """The samples of one metric, by label value: "" without labels, a tuple for several."""

    metric: Metric
    samples: Mapping[Any, Value]


def family(name: str, samples: Value | Mapping[Any, Value]) -> Family:
    """Pair a metric of the catalog, named without its prefix, with its value or values."""
    return Family(
        METRICS[PREFIX + name], samples if isinstance(samples, Mapping) else {"": samples}
    )


def collect_metrics(node: NodeView) -> list[Family]:
    """Read the current value of every node metric, in a few tens of µs."""
    sections = (_consensus, _requests, _members, _witness, _disk, _snapshots, _backups, _archive)
    return [values for section in sections for values in section(node)]


def limit_metrics(monitor: LimitMonitor) -> Iterator[Family]:
    """Yield the use of the limits that clients share. Few clients ever become a label."""
    uses, overload = monitor.uses(), monitor.overload()
    yield family("overload_refusals_total", monitor.refusals.total)
    yield family(
        "overload_heaviest_client", {overload.client: overload.client_refused} if overload else {}
    )
    yield family("limit_size", {use.name: use.limit for use in uses})
    yield family("limit_used", {use.name: use.used for use in uses})
    yield family(
        "limit_largest_holder",
        {(use.name, use.client): use.held for use in uses if use.is_nearly_reached},
    )


def _consensus(node: NodeView) -> Iterator[Family]:
    raft, elections = node.raft, node.stats.elections
    yield family("server_has_leader", raft.leader_id is not None)
    yield family("server_is_leader", raft.role is Role.LEADER)
    yield family("server_is_learner", raft.is_learner and not raft.is_removed)
    yield family("server_id", {raft.id: 1})
    yield family("server_version", {VERSION: 1})
    yield family("server_term", raft.term)
    yield family("server_leader_changes_seen_total", elections.leader_changes)
    yield family("server_leaderless_seconds_total", elections.leaderless_seconds)
    yield family("server_proposals_committed_total", raft.commit_index)
    yield family("server_proposals_applied_total", node.machine.applied_index)
    yield family("server_ready", {check.name: check.passed for check in run_checks(node)})
    yield family("server_events_total", node.events.counts)


def _requests(node: NodeView) -> Iterator[Family]:
    requests, machine = node.stats.requests, node.machine
    yield family("server_proposals_pending", node.replica.writes.waiting)
    yield family("server_proposals_failed_total", requests.failed_writes)
    yield family(
        "server_request_duration_seconds", {"read": requests.reads, "write": requests.writes}
    )
    yield family("server_commit_duration_seconds", machine.commits.durations)
    yield family("server_apply_duration_seconds", machine.durations)
    yield family("server_hub_lag_seconds", node.stats.hub_lag)
    yield family(
        "event_loop_stall_max_seconds",
        {"cpu": node.stats.stalls.cpu.value, "wall": node.stats.stalls.wall.value},
    )
    yield family("server_sessions", node.machine.session_count)


def _members(node: NodeView) -> Iterator[Family]:
    raft, transport = node.raft, node.transport
    others = sorted(raft.configuration.members.keys() - {raft.id})
    round_trips = node.stats.round_trips.durations
    silent = {member_id: transport.silent_seconds(member_id) for member_id in others}
    yield family(
        "server_quorum_margin",
        {"": _quorum_margin(node)} if raft.role is Role.LEADER else {},
    )
    yield family("server_dead_members_removed_total", node.membership.dead_members.removed_count)
    yield family(
        "server_vacancies",
        {"": len(raft.configuration.vacancies)} if raft.role is Role.LEADER else {},
    )
    yield family(
        "network_active_peers", {member_id: transport.connected(member_id) for member_id in others}
    )
    yield family(
        "network_peer_last_contact_seconds",
        {member_id: seconds for member_id, seconds in silent.items() if seconds is not None},
    )
    yield family(
        "network_peer_round_trip_time_seconds",
        {i: times for i, times in round_trips.items() if i in others},
    )
    yield family(
        "network_peer_lag_entries",
        {i: raft.last_log_index - progress.match_index for i, progress in raft.progress.items()},
    )
    yield family(
        "network_peer_sent_failures_total", {i: transport.failure_count(i) for i in others}
    )
    yield family("network_peer_sent_bytes_total", TRAFFIC.sent_bytes)
    yield family("network_peer_received_bytes_total", TRAFFIC.received_bytes)


def _quorum_margin(node: NodeView) -> int:
    raft, configuration = node.raft, node.raft.configuration
    alive = {i for i in configuration.members if i == raft.id or node.transport.connected(i)}
    voter_sets = configuration.voters, configuration.voters_outgoing
    witness = parse_witness(node.witness_status())
    return count_quorum(voter_sets, alive, witness, has_leader=True).spare


def _witness(node: NodeView) -> Iterator[Family]:
    """Yield the witness metrics, unless the cluster has no witness."""
    if (witness := parse_witness(node.witness_status())) is None:
        return
    yield family("witness_up", not witness.problem)
    yield family("witness_state", {witness.state: 1})
    yield family("witness_votes", witness.votes)
    yield family("witness_degraded", witness.degraded)
    yield family("witness_waiting", dict.fromkeys(witness.waiting_for, 1))


def _disk(node: NodeView) -> Iterator[Family]:
    space = node.space
    yield family("disk_wal_fsync_duration_seconds", node.stats.syncs.durations)
    yield family("disk_free_bytes", space.free_bytes)
    yield family("disk_reserve_bytes", space.reserve_bytes)
    yield family("disk_full", space.is_full)
    yield family("log_lines_dropped_total", dropped_stderr_lines())
    yield family("server_quota_backend_bytes", space.quota_bytes)
    yield family("server_quota_exceeded", space.is_over_quota)
    yield family("mvcc_db_total_size_in_use_in_bytes", space.used_bytes)
    yield family("mvcc_db_total_size_in_bytes", space.table_bytes)
    yield family("mvcc_keys", space.key_count)
    yield family("mvcc_current_revision", node.machine.revision)
    yield family("mvcc_compact_revision", node.machine.compacted)
    yield family("mvcc_history_size_bytes", node.machine.history_bytes())
    yield family("mvcc_watchers", node.watches.count)
    yield family("log_entries", node.raft.last_log_index - node.log.first_index() + 1)
    yield family("log_size_bytes", node.log.sizes.bytes_after(0))


def _snapshots(node: NodeView) -> Iterator[Family]:
    snapshots = node.snapshots
    newest = snapshots.newest
    yield family("snapshot_save_duration_seconds", snapshots.save_durations)
    yield family("snapshot_last_included_index", newest.last_included_index if newest else 0)
    yield family("snapshot_timestamp_seconds", snapshots.taken_at or 0.0)
    yield family("network_snapshot_send_success_total", snapshots.sent)
    yield family("network_snapshot_send_failures_total", snapshots.failed)
    yield family("network_snapshot_receive_success_total", node.stats.installed_snapshots)


def _backups(node: NodeView) -> Iterator[Family]:
    """Yield the backup metrics, unless scheduled backups are off."""
    scheduler = node.backups
    if scheduler.options.location is None:
        return
    newest, failures = scheduler.newest, scheduler.failures
    yield family("backup_timestamp_seconds", newest.started_at if newest else 0.0)
    yield family("backup_size_bytes", newest.size_bytes if newest else 0)
    yield family("backup_interval_seconds", scheduler.options.interval_seconds)
    yield family("backup_failing", {step: step in failures.current for step in failures.failed_at})
    yield family("backup_failure_timestamp_seconds", failures.failed_at)


def _archive(node: NodeView) -> Iterator[Family]:
    """Yield the metrics of continuous backup, unless it is off."""
    archiver = node.archiver
    if archiver.is_enabled:
        yield family("archive_lag_seconds", archiver.lag_seconds)
        yield family("archive_revision", archiver.restorable.revision)
        yield family("archive_failing", bool(archiver.failure))
        yield family("archive_uploaded_bytes_total", archiver.uploaded_bytes)
        yield family("archive_gaps_total", archiver.recorded_gaps)
        marker = archiver.timeline.marker or Marker()
        passed = {
            "restore": 0.0,
            "checksums": 0.0,
            marker.passed_method or "restore": marker.passed_ms / 1000,
        }
        interval_seconds = node.backups.options.verify_interval_seconds
        yield family("archive_restore_timestamp_seconds", passed)
        yield family("archive_restore_interval_seconds", interval_seconds)
        yield family("archive_restore_failing", bool(interval_seconds and marker.check_failure))
