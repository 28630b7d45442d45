"""All that a node measures, as families of samples, for ``/metrics``.

The names are etcd's where they mean the same, with ``anchor_`` in front (etcd's documentation,
"Metrics"). All of it is read here, when somebody asks, from counters that are plain numbers; the
names of keys are in none of it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Literal, NamedTuple, TypeAlias

from anchor.node.monitoring.histograms import Histogram
from anchor.raft import Role
from anchor.settings import VERSION

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.node.dependencies import NodeDependencies
    from anchor.node.monitoring.timing import TimedMachine
    from anchor.node.node import Node
    from anchor.raft import Raft
    from anchor.storage import RocksLog
    from anchor.transport import Transport

Value: TypeAlias = float | Histogram
Kind: TypeAlias = Literal["counter", "gauge", "histogram"]


class Family(NamedTuple):
    """Samples of one name. With a ``label`` there is one for each of its values."""

    name: str
    kind: Kind
    meaning: str
    samples: Mapping[str, Value]
    label: str = ""


def counter(
    name: str, meaning: str, samples: float | Mapping[str, float], label: str = ""
) -> Family:
    """Something that only rises while the node runs."""
    return _family(name, "counter", meaning, samples, label)


def gauge(name: str, meaning: str, samples: float | Mapping[str, float], label: str = "") -> Family:
    """Something that rises and falls."""
    return _family(name, "gauge", meaning, samples, label)


def histogram(
    name: str, meaning: str, samples: Histogram | Mapping[str, Histogram], label: str = ""
) -> Family:
    """How often something took how long."""
    return _family(name, "histogram", meaning, samples, label)


def _family(
    name: str, kind: Kind, meaning: str, samples: Value | Mapping[str, Value], label: str
) -> Family:
    by_label = samples if isinstance(samples, Mapping) else {"": samples}
    return Family(f"anchor_{name}", kind, meaning, by_label, label)


def figures_of(node: Node, parts: NodeDependencies) -> list[Family]:
    """Read everything, as of now. Cheap: some tens of µs."""
    return [
        *_consensus(node),
        *_requests(node, parts.machine),
        *_members(node, parts.transport),
        *_disk(node, parts.directory.log),
        *_snapshots(node),
        *_backups(node),
    ]


def _consensus(node: Node) -> Iterator[Family]:
    raft, elections = node.raft, node.vitals.elections
    yield gauge("server_has_leader", "Whether a leader is known.", raft.leader_id is not None)
    yield gauge("server_is_leader", "Whether this node leads.", raft.role is Role.LEADER)
    yield gauge("server_is_learner", "Whether this node has no vote.", raft.is_learner)
    yield gauge("server_id", "This node.", {raft.id: 1}, "server_id")
    yield gauge("server_version", "What it runs.", {VERSION: 1}, "server_version")
    yield gauge("server_term", "The current term.", raft.term)
    yield counter(
        "server_leader_changes_seen_total", "Leaders that were seen.", elections.leader_changes
    )
    yield counter(
        "server_leaderless_seconds_total",
        "For how long no leader was known.",
        elections.leaderless_seconds,
    )
    yield counter(
        "server_proposals_committed_total",
        "Entries of the log that are known to be committed.",
        raft.commit_index,
    )
    yield counter(
        "server_proposals_applied_total", "Entries of the log that are applied.", node.applied_index
    )
    yield gauge(
        "server_ready",
        "Whether this node is fit to serve, for each thing that /readyz looks at.",
        {check.name: check.passed for check in node.health()},
        "check",
    )
    yield counter("server_events_total", "What /events tells of.", node.events.counts, "kind")


def _requests(node: Node, machine: TimedMachine) -> Iterator[Family]:
    requests = node.vitals.requests
    yield gauge(
        "server_proposals_pending",
        "Writes that clients of this node wait for.",
        node.replica.writes.waiting,
    )
    yield counter(
        "server_proposals_failed_total",
        "Writes that were not done, or may not have been, by the code of the error.",
        requests.failed_writes,
        "reason",
    )
    yield histogram(
        "server_request_duration_seconds",
        "How long reads and writes took this node, HTTP aside.",
        {"read": requests.reads, "write": requests.writes},
        "request",
    )
    yield histogram(
        "server_commit_duration_seconds",
        "From when entries are written to the log here until they are known to be committed.",
        machine.commits.durations,
    )
    yield histogram(
        "server_apply_duration_seconds", "How long it took to apply entries.", machine.durations
    )
    yield histogram(
        "server_hub_lag_seconds",
        "How late this node came to what was due: it was busy, paused or starved.",
        node.vitals.hub_lag,
    )
    yield gauge(
        "event_loop_stall_max_seconds",
        "The longest time in the last minute for which the event loop did not poll its sockets.",
        {"cpu": node.vitals.stalls.cpu.value, "wall": node.vitals.stalls.wall.value},
        "clock",
    )
    yield gauge("server_sessions", "Sessions of clients.", node.session_count)


def _members(node: Node, transport: Transport) -> Iterator[Family]:
    raft = node.raft
    others = sorted(raft.configuration.members.keys() - {raft.id})
    quiet = {member_id: transport.silent_seconds(member_id) for member_id in others}
    yield gauge(
        "server_quorum_margin",
        "How many more voters may fail before nothing can be committed; known to the leader.",
        {"": _quorum_margin(raft, transport)} if raft.role is Role.LEADER else {},
    )
    yield counter(
        "server_dead_members_removed_total",
        "Members that this node took out as leader, because nobody had heard of them for long.",
        node.membership.dead_members.removed_count,
    )
    yield gauge(
        "network_active_peers",
        "Whether the member was heard of late.",
        {member_id: transport.connected(member_id) for member_id in others},
        "to",
    )
    yield gauge(
        "network_peer_last_contact_seconds",
        "For how long nothing was heard of the member.",
        {member_id: seconds for member_id, seconds in quiet.items() if seconds is not None},
        "to",
    )
    yield histogram(
        "network_peer_round_trip_time_seconds",
        "How long the member took to answer a heartbeat; known to the leader.",
        {i: each for i, each in node.vitals.round_trips.durations.items() if i in others},
        "to",
    )
    yield gauge(
        "network_peer_lag_entries",
        "Entries of the log that the member has not acknowledged; known to the leader.",
        {i: raft.last_log_index - each.match_index for i, each in raft.progress.items()},
        "to",
    )


def _quorum_margin(raft: Raft, transport: Transport) -> int:
    configuration = raft.configuration
    alive = {i for i in configuration.members if i == raft.id or transport.connected(i)}
    majorities = (configuration.voters, configuration.voters_outgoing)
    return min(len(side & alive) - len(side) // 2 - 1 for side in majorities if side)


def _disk(node: Node, log: RocksLog) -> Iterator[Family]:
    space = node.space
    yield histogram(
        "disk_wal_fsync_duration_seconds",
        "How long the disk took to make the log durable.",
        node.vitals.syncs.durations,
    )
    yield gauge("disk_free_bytes", "What is free on the disk.", space.free_bytes)
    yield gauge(
        "disk_reserve_bytes",
        "What has to stay free: with less, no values are taken.",
        space.reserve_bytes,
    )
    yield gauge(
        "disk_full",
        "Whether less is free than has to be, and only deletions are taken, if anything.",
        space.is_full,
    )
    yield gauge(
        "server_quota_backend_bytes",
        "How much the data may take; 0 for no limit.",
        space.quota_bytes,
    )
    yield gauge(
        "server_quota_exceeded",
        "Whether the data takes more than it may, and only deletions are taken.",
        space.is_over_quota,
    )
    yield gauge(
        "mvcc_db_total_size_in_use_in_bytes",
        "What the data takes, without what was overwritten or deleted.",
        space.used_bytes,
    )
    yield gauge(
        "mvcc_db_total_size_in_bytes", "What the data takes on the disk.", space.table_bytes
    )
    yield gauge(
        "mvcc_keys",
        "Keys, as RocksDB estimates them: too many where values are overwritten all the time.",
        space.key_count,
    )
    yield gauge("mvcc_current_revision", "The revision of the last change.", node.revision)
    yield gauge("mvcc_compact_revision", "What was before it is forgotten.", node.compacted)
    yield gauge(
        "mvcc_history_size_bytes",
        "What is kept of the past, before it is compressed.",
        node.history_bytes(),
    )
    yield gauge(
        "mvcc_watchers", "Clients that follow changes here, and keep up.", node.watches.count
    )
    yield gauge(
        "log_entries",
        "Entries that the log holds.",
        node.raft.last_log_index - node.first_log_index + 1,
    )
    yield gauge("log_size_bytes", "About what they take.", log.sizes.bytes_after(0))


def _snapshots(node: Node) -> Iterator[Family]:
    snapshots = node.snapshots
    newest = snapshots.newest
    yield histogram(
        "snapshot_save_duration_seconds",
        "How long it took to take a snapshot.",
        snapshots.save_durations,
    )
    yield gauge(
        "snapshot_last_included_index",
        "The last entry that the newest snapshot stands for.",
        newest.last_included_index if newest else 0,
    )
    yield gauge(
        "snapshot_timestamp_seconds",
        "When the newest snapshot was taken, since 1970; 0 if there is none.",
        snapshots.taken_at or 0.0,
    )
    yield counter("network_snapshot_send_success_total", "Snapshots sent.", snapshots.sent, "to")
    yield counter(
        "network_snapshot_send_failures_total",
        "Snapshots that did not get there.",
        snapshots.failed,
        "to",
    )
    yield counter(
        "network_snapshot_receive_success_total",
        "Snapshots of a leader that took the place of this node's state.",
        node.vitals.installed_snapshots,
    )


def _backups(node: Node) -> Iterator[Family]:
    """Nothing where none are made."""
    archivist = node.archivist
    if archivist.options.directory is None:
        return
    newest, troubles = archivist.newest, archivist.failures
    yield gauge(
        "backup_timestamp_seconds",
        "When the newest good backup in this node's folder was made, since 1970; 0 without one.",
        newest.started_at if newest else 0.0,
    )
    yield gauge("backup_size_bytes", "How large it is.", newest.size_bytes if newest else 0)
    yield gauge(
        "backup_interval_seconds",
        "How often there shall be one.",
        archivist.options.interval_seconds,
    )
    yield gauge(
        "backup_failing",
        "Whether this failed when it was tried last.",
        {step: step in troubles.current for step in troubles.failed_at},
        "step",
    )
    yield gauge(
        "backup_failure_timestamp_seconds",
        "When it failed last, since 1970; 0 if it never did.",
        troubles.failed_at,
        "step",
    )
