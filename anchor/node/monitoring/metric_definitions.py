"""The name, type, labels and help text of every metric.

Both ``/metrics`` and the manual's metrics reference are generated from this table. A metric that
also exists in etcd has etcd's name, with the prefix ``anchor_``. No label contains a part of a
key that the caller may not read.
"""

from __future__ import annotations

from typing import Literal, NamedTuple

PREFIX = "anchor_"


class Metric(NamedTuple):
    """The definition of one metric family. ``name`` includes the prefix."""

    name: str
    kind: Literal["counter", "gauge", "histogram"]
    help: str
    labels: tuple[str, ...]


def _counter(name: str, help_text: str, *labels: str) -> Metric:
    return Metric(PREFIX + name, "counter", help_text, labels)


def _gauge(name: str, help_text: str, *labels: str) -> Metric:
    return Metric(PREFIX + name, "gauge", help_text, labels)


def _histogram(name: str, help_text: str, *labels: str) -> Metric:
    return Metric(PREFIX + name, "histogram", help_text, labels)


SECTIONS: dict[str, tuple[Metric, ...]] = {
    "Raft": (
        _gauge("server_has_leader", "1 if this node knows a leader."),
        _gauge("server_is_leader", "1 if this node is the leader."),
        _gauge("server_is_learner", "1 if this node is a learner."),
        _gauge("server_id", "Always 1; the label holds this node's id.", "server_id"),
        _gauge(
            "server_version", "Always 1; the label holds the version of anchor.", "server_version"
        ),
        _gauge("server_term", "The current Raft term."),
        _counter("server_leader_changes_seen_total", "Leader changes that this node has seen."),
        _counter("server_leaderless_seconds_total", "Time during which this node knew no leader."),
        _counter("server_proposals_committed_total", "The commit index known to this node."),
        _counter("server_proposals_applied_total", "The index of the last applied log entry."),
        _gauge("server_ready", "1 if the readiness check of /readyz passes.", "check"),
        _counter("server_events_total", "Events recorded for /events, by kind.", "kind"),
    ),
    "Requests": (
        _gauge(
            "server_proposals_pending", "Writes of this node's clients that are not applied yet."
        ),
        _counter(
            "server_proposals_failed_total",
            "Writes that failed or have an unknown outcome, by error code.",
            "reason",
        ),
        _histogram(
            "server_request_duration_seconds",
            "Latency of reads and writes in the node, excluding HTTP processing.",
            "request",
        ),
        _histogram(
            "server_commit_duration_seconds",
            "Time from appending entries to the local log until they are committed.",
        ),
        _histogram("server_apply_duration_seconds", "Time to apply a batch of committed entries."),
        _histogram(
            "server_hub_lag_seconds",
            "Delay of event-loop timers because the node was busy, paused or starved of CPU.",
        ),
        _gauge(
            "event_loop_stall_max_seconds",
            "The longest time in the last minute for which the event loop did not poll its "
            "sockets.",
            "clock",
        ),
        _gauge("server_sessions", "Open sessions (etcd leases)."),
    ),
    "Members": (
        _gauge(
            "server_quorum_margin",
            "How many more voters can fail without losing the quorum. Leader only.",
        ),
        _counter(
            "server_dead_members_removed_total",
            "Dead members that this node removed as leader (--remove-dead-after).",
        ),
        _gauge(
            "server_vacancies",
            "Voters that were removed automatically and not replaced. Leader only.",
        ),
        _gauge("network_active_peers", "1 if the member has sent a message recently.", "to"),
        _gauge(
            "network_peer_last_contact_seconds",
            "Time since the last message from the member.",
            "to",
        ),
        _histogram(
            "network_peer_round_trip_time_seconds",
            "Time until the member responded to a heartbeat. Leader only.",
            "to",
        ),
        _gauge(
            "network_peer_lag_entries",
            "Log entries that the member has not acknowledged. Leader only.",
            "to",
        ),
        _counter("network_peer_sent_failures_total", "Failed attempts to reach the member.", "to"),
        _counter("network_peer_sent_bytes_total", "Bytes sent to all other members."),
        _counter("network_peer_received_bytes_total", "Bytes received from all other members."),
    ),
    "Witness (if the cluster has one)": (
        _gauge("witness_up", "1 if this node's last access to the witness found a valid record."),
        _gauge("witness_state", "Always 1; the label holds the witness state of /status.", "state"),
        _gauge(
            "witness_votes", "1 if the witness has a vote, because the voters are even in number."
        ),
        _gauge("witness_degraded", "1 while new writes are on only half of the voters."),
        _gauge(
            "witness_waiting",
            "1 while this node cannot lead because the member may have newer writes.",
            "member",
        ),
    ),
    "Disk and data": (
        _histogram("disk_wal_fsync_duration_seconds", "Latency of syncing the Raft log to disk."),
        _gauge("disk_free_bytes", "Free space on the file system of the data directory."),
        _gauge("disk_reserve_bytes", "Free space below which writes that add data are rejected."),
        _gauge(
            "disk_full",
            "1 if the disk lacks space or inodes, so that at most deletions are accepted.",
        ),
        _counter(
            "log_lines_dropped_total", "Log lines that were not read in time, or not written."
        ),
        _gauge(
            "server_quota_backend_bytes", "The data size limit (--quota-bytes); 0 for no limit."
        ),
        _gauge(
            "server_quota_exceeded",
            "1 if the data exceeds the quota, so that new data is rejected.",
        ),
        _gauge(
            "mvcc_db_total_size_in_use_in_bytes",
            "Estimated size of the live data, without history. The quota applies to this value.",
        ),
        _gauge("mvcc_db_total_size_in_bytes", "Disk space used by the state's table files."),
        _gauge(
            "mvcc_keys",
            "RocksDB's estimate of the number of records; too high while keys are overwritten "
            "often.",
        ),
        _gauge("mvcc_current_revision", "The revision of the last change."),
        _gauge("mvcc_compact_revision", "The oldest revision that can still be read."),
        _gauge("mvcc_history_size_bytes", "Uncompressed size of the MVCC history."),
        _gauge("mvcc_watchers", "Synced watchers on this node."),
        _gauge("log_entries", "Entries in the Raft log."),
        _gauge("log_size_bytes", "Approximate size of the entries in the Raft log."),
    ),
    "Snapshots": (
        _histogram("snapshot_save_duration_seconds", "Time to take a snapshot."),
        _gauge(
            "snapshot_last_included_index", "The last log index that the newest snapshot includes."
        ),
        _gauge(
            "snapshot_timestamp_seconds", "Unix time of the newest snapshot; 0 if there is none."
        ),
        _counter("network_snapshot_send_success_total", "Snapshots sent to the member.", "to"),
        _counter(
            "network_snapshot_send_failures_total", "Failed snapshot transfers to the member.", "to"
        ),
        _counter(
            "network_snapshot_receive_success_total",
            "Snapshots received from a leader and installed.",
        ),
    ),
    "Scheduled backups (with --backup-to)": (
        _gauge(
            "backup_timestamp_seconds",
            "Unix time of the newest backup in this node's backup directory; 0 if there is none.",
        ),
        _gauge("backup_size_bytes", "Size of the newest backup."),
        _gauge("backup_interval_seconds", "The configured interval between backups."),
        _gauge(
            "backup_failing",
            "1 if the step (folder, backup, command, retention, location or encryption) fails.",
            "step",
        ),
        _gauge(
            "backup_failure_timestamp_seconds",
            "Unix time of the step's last failure; 0 if it never failed.",
            "step",
        ),
    ),
    "Continuous backup (with --backup-continuous)": (
        _gauge(
            "archive_lag_seconds",
            "Age of the oldest change that cannot be restored from the archive yet; 0 if none.",
        ),
        _gauge("archive_revision", "The last revision that this node knows to be archived."),
        _gauge("archive_failing", "1 from a failed upload until the archive has caught up."),
        _counter("archive_uploaded_bytes_total", "Size of the segments that this node uploaded."),
        _counter("archive_gaps_total", "Gaps in the archive that this node recorded."),
        _gauge(
            "archive_restore_timestamp_seconds",
            "Unix time of the last restore check that passed, by method (restore or checksums).",
            "method",
        ),
        _gauge("archive_restore_interval_seconds", "The interval of that check; 0 if it is off."),
        _gauge("archive_restore_failing", "1 if the last restore check failed."),
    ),
    "Limits that clients share": (
        _gauge("limit_size", "A limit that clients share, without its reserve.", "limit"),
        _gauge("limit_used", "How much of the limit is in use.", "limit"),
        _gauge(
            "limit_largest_holder",
            "What the largest client holds; present only while 80% of the limit is in use.",
            "limit",
            "client",
        ),
        _counter("overload_refusals_total", "Requests that could not be served in time."),
        _gauge(
            "overload_heaviest_client",
            "The refusals of the client that got the most; present for 5 minutes after the last.",
            "client",
        ),
    ),
    "Services": (
        _gauge(
            "service_instances",
            "Instances that the caller may read. Each service with a problem is named, and 100 "
            "more; the rest are (others). A lost instance that has a replacement is counted as "
            "replaced.",
            "service",
            "state",
        ),
        _gauge(
            "rollout_failed",
            "1 for each failed rollout below rollouts/ that the caller may read.",
            "rollout",
        ),
        _gauge(
            "rollout_paused",
            "1 for each paused rollout below rollouts/ that the caller may read.",
            "rollout",
        ),
        _gauge(
            "job_problem",
            "1 for each failed, overdue, lost or stalled job below jobs/ that the caller may read.",
            "name",
            "state",
        ),
        _gauge(
            "search_incomplete",
            "1 if the metrics above may lack a problem of the jobs, services or rollouts. The "
            "reason is limit, busy, or denied if the caller may not read all of their keys.",
            "search",
            "reason",
        ),
    ),
    "HTTP": (
        _counter(
            "http_requests_total", "Completed requests, by route and status.", "route", "status"
        ),
        _counter(
            "http_refusals_total",
            "Requests denied by authentication or authorization, by error code.",
            "reason",
        ),
        _gauge("http_connections", "Open client connections."),
        _gauge("http_event_listeners", "Clients waiting for an event."),
        _gauge(
            "auth_tokens_expiring",
            "Tokens with a TTL of over a day that expire soon, or expired in the last 7 days.",
        ),
    ),
    "TLS (with --secure)": (
        _gauge(
            "tls_certificate_days_left",
            "Days until this node's certificate or a CA of its chain expires, whichever is first.",
        ),
        _counter(
            "tls_handshake_failures_total",
            "Failed TLS handshakes, by the kind of peer expected (client or node).",
            "with",
        ),
    ),
}

METRICS = {metric.name: metric for section in SECTIONS.values() for metric in section}
