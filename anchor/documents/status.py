"""The documents of ``/status``, ``/cluster`` and ``/witness``."""

from typing import Annotated, Literal, NotRequired, TypedDict

from anchor.documents.common import Keywords, Missing, Timestamp
from anchor.documents.members import ClientAddress, PeerAddress, Role

Health = Literal["healthy", "degraded", "no_leader", "no_quorum", "no_cluster"]


class Peer(TypedDict):
    """Another member, as a node sees it."""

    id: str
    role: Role
    connected: bool
    """Whether a message from the member arrived recently."""
    last_contact_ms: float | None
    """The time since its last message."""
    round_trip_ms: float | None
    match_index: int | None
    """The last entry that is durable on it. Only on the leader."""
    address: PeerAddress
    http_address: ClientAddress


class Disk(TypedDict):
    """A node's disk usage and limits."""

    free_bytes: int
    reserve_bytes: int
    """The free space below which writes of values are rejected."""
    free_inodes: int | None
    """Null if the file system has no limit."""
    reserve_inodes: int
    """The free inodes below which writes of values are rejected."""
    used_bytes: int
    """The estimated size of the data, which counts against the quota."""
    directory_bytes: int | None
    """The size of the data directory, once it is measured."""
    quota_bytes: int
    """0 for no quota."""
    full: bool
    """Whether writes of values are rejected for lack of space."""
    over_quota: bool
    """Whether they are rejected because of the quota."""


class Backup(TypedDict):
    """The newest scheduled backup."""

    time: Timestamp | None
    age_seconds: float | None
    size_bytes: int | None
    failure: str | None
    """The error of the last attempt."""


class RestoreCheck(TypedDict):
    """The last test restore, if they are on."""

    time: Timestamp | None
    """When a check last passed."""
    age_seconds: float | None
    method: str | None
    """``restore``, or ``checksums`` if nothing could be restored."""
    note: str | None
    """Why only the checksums were checked."""
    failure: str | None
    """Why the last check failed."""
    interval_seconds: float


class Archive(TypedDict):
    """The state of continuous backup, if it is on."""

    lag_seconds: float
    index: int | None
    """The last archived log entry."""
    revision: int | None
    """The last archived revision."""
    waiting_for: str | None
    failure: str | None
    timeline: NotRequired[int | None]
    """Increases when the history was recovered or rolled back."""
    restore_check: NotRequired[RestoreCheck | None]


class Latency(TypedDict):
    """Over the last ten seconds."""

    p50: float | None
    p99: float | None


class Requests(TypedDict):
    """The requests of this node's own clients, since it started."""

    writes: int
    reads: int
    write_ms: Latency
    read_ms: Latency


class Witness(TypedDict):
    """One node's view of the witness."""

    location: Annotated[str, Keywords(pattern="^(/|s3://|https?://)")]
    """An absolute directory, ``s3://BUCKET/KEY`` or ``https://HOST:PORT/KEY``."""
    id: str | None
    """Changes with each reset. Null while the witness is pending."""
    votes: bool
    """Whether it breaks ties, which needs an even number of voters."""
    state: Literal[
        "pending", "unknown", "ok", "unreachable",
        "missing", "damaged", "foreign", "rolled_back", "fenced",
    ]  # fmt: skip
    """The result of this node's last access. A pending witness is not in use yet."""
    error: str | None
    """Why the state is not ok."""
    degraded: bool
    """Whether acknowledged writes may be on the holders only."""
    holders: list[str]
    """The members that have all writes, while degraded."""
    waiting_for: list[str]
    """The holders without which this node cannot be elected."""
    version: int | None
    """The version of the newest record that was read."""
    term: int | None
    """The term in that record."""
    latency_seconds: NotRequired[float | None]
    """The higher of the read and write latencies."""


class Status(TypedDict):
    """A node's own view of itself and of the other members."""

    node_id: str
    role: Role
    term: int
    leader_id: str | None
    cluster_id: str
    wrong_cluster: str | None
    """Why the node appears to belong to another cluster."""
    commit_stall: NotRequired[str]
    """Only on a leader that cannot commit: the reason."""
    peers: list[Peer]
    """The other members."""
    replication_lag: dict[str, int]
    """On the leader, the unacknowledged entries by member."""
    commit_index: int
    """The last entry known to be durable on a majority."""
    applied_index: int
    """The last applied entry, which is what a stale read sees."""
    first_log_index: int
    last_log_index: int
    snapshot_index: int
    """The last entry in the newest snapshot, or 0."""
    snapshot_time: Timestamp | None
    address: PeerAddress
    http_address: ClientAddress
    http_addr: Annotated[str, Keywords(deprecated=True)]
    """An older name for ``http_address``."""
    digest: str
    """A running hash of everything applied."""
    revision: int
    oldest_revision: int
    sessions: int
    watchers: int
    """The number of synced watchers on this node."""
    disk: Disk
    backup: Backup
    archive: Archive | None
    requests: Requests
    protocol_version: int
    """The peer protocol that the cluster uses."""
    version: str
    uptime_seconds: float
    certificate_days_left: NotRequired[float]
    """Only with ``--secure``."""
    witness: NotRequired[Witness]


class ClusterMember(TypedDict):
    """A member with its status, if it has sent one."""

    id: str
    address: PeerAddress
    http_address: ClientAddress
    voter: bool
    up: bool
    role: Role | None
    lag: int | None
    """How many entries it is behind the leader."""
    status: Status | None


class ClusterWitness(TypedDict):
    """The members' views of the witness, combined."""

    location: str
    votes: bool
    state: str
    """As in ``/status``; ``ok`` only if it is so for every voter that responds."""
    error: str | None
    degraded: bool
    holders: list[str]
    """While degraded, the members that have the new writes."""
    waiting_for: list[str]
    """The members of which one must return before there is a leader."""


class Cluster(TypedDict):
    """The cluster's health, and every member's status."""

    health: Health
    summary: str
    """The health in one sentence."""
    node_id: str
    """The node that responded."""
    cluster_id: str
    leader_id: str | None
    """Null if this node reaches no leader."""
    term: int
    voters: int
    voters_up: int
    quorum: int
    """How many voters a write needs, beside a working witness."""
    fault_tolerance: int
    """How many more voters may fail."""
    witness: NotRequired[ClusterWitness]
    members: list[ClusterMember]
    missing: Missing


class WitnessView(TypedDict):
    """A member and its view."""

    id: str
    witness: Witness | None


class WitnessViews(TypedDict):
    """This node's view of the witness, and that of every member."""

    witness: Witness | None
    members: list[WitnessView]
    missing: Missing
