"""The documents of ``/doctor``, ``/applications``, ``/du`` and ``/slow``."""

from typing import Any, Literal, NotRequired, TypedDict

from anchor.documents.common import Api, Encoding, KeyFields, Missing, PrefixFields, Timestamp

CheckResult = Literal["pass", "warn", "fail"]
TopicName = Literal["rollouts", "jobs", "services"]
TopicResult = Literal["fail", "warn", "unknown", "denied", "neutral", "pass"]


class Finding(TypedDict):
    """A problem, or the statement that a check found none."""

    check: str
    """A stable name. A check has one finding for each of its problems."""
    result: CheckResult
    members: list[str]
    """The members that it concerns."""
    message: str
    advice: str | None
    """What to do."""
    command: str | None
    """The shell command that does it."""


class Examination(TypedDict):
    """The findings of all checks."""

    result: CheckResult
    """The worst result of any finding."""
    node_id: str
    """The node that responded."""
    missing: Missing
    findings: list[Finding]
    reports: NotRequired[dict[str, Any]]
    """For people. Its fields may change."""


class Topic(TypedDict):
    """The state of all applications of one kind."""

    topic: TopicName
    result: TopicResult
    """``unknown`` and ``denied`` mean that an incomplete search has found no problem.
    ``neutral`` means that there is no problem, but no item, or one that was not seen to work.
    """
    summary: str
    """A few words for people, such as ``2 rollouts failed``."""
    detail: str
    """For people: some of the names, what was searched, or why that was incomplete."""


class Applications(TypedDict):
    """The topics, the worst first."""

    topics: list[Topic]


class Size(TypedDict):
    """The number and the size of some keys."""

    keys: int
    bytes: int
    """The size of the keys and their current values."""


class PrefixUsage(PrefixFields, Size):
    """A sub-prefix."""


class KeyUsage(KeyFields, Size):
    """A key that is in no sub-prefix."""


class _Children(TypedDict):
    children: int


class OtherUsage(_Children, Size):
    """The children that are not listed."""


class LargeKey(KeyFields):
    """One of the largest keys."""

    bytes: int


class Storage(TypedDict):
    """Of this node. Needs the permission to see the state."""

    node_id: str
    disk_bytes: int
    """The data directory: the state, the log, snapshots and other files."""
    state_bytes: int
    """Keys and history, compressed."""
    log_bytes: int
    snapshot_bytes: int
    """Without the files that snapshots share with the state."""
    other_bytes: int
    history_bytes: int
    """Before compression."""
    history_revisions: int
    free_bytes: int
    quota_bytes: int
    """0 for no quota."""
    quota_used_bytes: int
    """What counts against the quota."""


class SeparatorFields(TypedDict):
    """What ends a sub-prefix."""

    separator: str
    separator_encoding: NotRequired[Encoding]


class _Scope(PrefixFields, SeparatorFields):
    revision: int
    restricted: bool
    """Whether the caller may not read all of these keys."""


class DiskUsage(_Scope, Size):
    """The usage of a prefix."""

    children: list[PrefixUsage | KeyUsage]
    """The sub-prefixes, and the keys that are in none, largest first."""
    other: OtherUsage
    largest_keys: list[LargeKey]
    storage: Storage | None


class Stages(TypedDict):
    """They add up to ``total_ms``."""

    queueing: float
    replication: float
    disk: float
    apply: float
    sending: float


class SlowRequest(TypedDict):
    """Keys that the caller may not read are omitted."""

    time: Timestamp
    member: str
    api: Api
    operation: str
    """A method and route, or the name of an etcd call."""
    key: NotRequired[str]
    key_encoding: NotRequired[Encoding]
    prefix: NotRequired[str]
    prefix_encoding: NotRequired[Encoding]
    range_end: NotRequired[str]
    range_end_encoding: NotRequired[Encoding]
    status: str
    """An HTTP or gRPC status, or ``disconnected``."""
    failed: bool
    client: NotRequired[str]
    """Its address."""
    user: NotRequired[str]
    total_ms: float
    stages_ms: Stages


class SlowMember(TypedDict):
    """A member that has reported its slow requests."""

    id: str
    threshold_ms: float
    """0 if the member records no slow requests."""
    count: int
    """Its slow requests since it started."""


class SlowRequests(TypedDict):
    """The newest slow requests of all members."""

    requests: list[SlowRequest]
    members: list[SlowMember]
    missing: Missing
