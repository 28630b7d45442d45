"""Derives the state of the cluster from the latest status of each member.

A reachable member is trusted about itself. Replication progress and unreachable members are taken
from the leader, or else from the most up-to-date member. A leader that no node can reach is no
longer shown as the leader, even if recent statuses still name it.
"""

from __future__ import annotations

import enum
import re
from dataclasses import dataclass
from typing import TYPE_CHECKING

from anchor.conventions.quorum import combine_witness, count_quorum, parse_witness
from anchor.tui.model.status import peer_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.conventions.quorum import Quorum, WitnessStatus
    from anchor.documents.status import Peer, Status


NOT_VOTING = frozenset({"learner", "joining", "removed"})

CATCHING_UP_ENTRIES = 1000
"""A member that lags by more entries than this is shown as catching up."""


class FailureCause(enum.Enum):
    """Why a poll failed."""

    NOT_LISTENING = enum.auto()  # The host is up, and refuses the connection.
    UNAUTHENTICATED = enum.auto()
    FORBIDDEN = enum.auto()
    OTHER = enum.auto()


@dataclass(frozen=True, slots=True)
class Sample:
    """The result of polling one endpoint. Times are on the dashboard's monotonic clock."""

    endpoint: str
    status: Status | None = None
    """The last status received, however old."""
    received_at: float = 0.0
    failing_since: float | None = None
    """When polls began to fail; None while they succeed."""
    error: str = ""
    cause: FailureCause = FailureCause.OTHER
    member_id: str = ""
    """The member expected at a discovered endpoint; empty for an endpoint given by the user."""

    @property
    def is_fresh(self) -> bool:
        """Whether the last poll succeeded."""
        return self.status is not None and self.failing_since is None

    @property
    def is_gone(self) -> bool:
        """Whether the node has certainly stopped, whatever its peers still report."""
        return self.failing_since is not None and self.cause is FailureCause.NOT_LISTENING


class MemberState(enum.Enum):
    """A member's state, as shown in the table."""

    UP = "up"
    CAMPAIGNS = "campaigns"
    CATCHING_UP = "catching up"
    JOINING = "joining"
    STALLED = "stalled"  # a leader that cannot commit
    DISK_FULL = "disk full"
    OVER_QUOTA = "over quota"
    REMOVED = "removed"
    UNSEEN = "unseen"  # unreachable from here, but connected to its peers
    DOWN = "down"


@dataclass(frozen=True, slots=True)
class Member:
    """Everything known about one member."""

    id: str
    role: str
    state: MemberState
    is_voter: bool
    status: Status | None = None
    unreachable_seconds: float | None = None
    """How long it has been unreachable; None while it responds, or if no node has seen it."""
    peer: Peer | None = None
    """The member as the leader sees it."""
    lag: int | None = None
    """How many entries of the leader's log it lacks."""
    endpoint: str = ""

    @property
    def http_address(self) -> str:
        """The member's client address, as reported by the member or a peer."""
        reported = self.peer["http_address"] if self.peer else ""
        return reported or (self.status["http_address"] if self.status else "")

    @property
    def status_is_fresh(self) -> bool:
        """Whether its last poll succeeded."""
        return self.status is not None and self.unreachable_seconds is None

    @property
    def is_up(self) -> bool:
        """Whether it currently counts towards a quorum."""
        return self.state not in {MemberState.DOWN, MemberState.REMOVED, MemberState.JOINING}


class Health(enum.Enum):
    """The overall health of the cluster."""

    SAFE = "there is a leader, and a node may fail"
    NO_SPARE = "there is a leader, and no node may fail"
    LEADERLESS = "enough voters are up, and none leads"
    QUORUM_LOST = "too few voters are up"
    BOOTSTRAPPING = "nodes respond, but have not formed a cluster yet"
    UNKNOWN = "no node responds"


@dataclass(frozen=True, slots=True)
class Cluster:
    """All members, and the quorum arithmetic derived from them."""

    members: tuple[Member, ...] = ()
    leader_id: str | None = None
    term: int = 0
    cluster_id: str = ""
    unreachable: tuple[Sample, ...] = ()
    """The polled endpoints, if none of them has ever responded."""
    witness: WitnessStatus | None = None

    def member(self, member_id: str) -> Member | None:
        return next((member for member in self.members if member.id == member_id), None)

    @property
    def leader(self) -> Member | None:
        """The leader, if there is one."""
        return self.member(self.leader_id) if self.leader_id else None

    @property
    def replicas(self) -> tuple[Member, ...]:
        """The members that should have the log, including the leader."""
        excluded = {MemberState.REMOVED, MemberState.JOINING}
        return tuple(member for member in self.members if member.state not in excluded)

    @property
    def voters(self) -> int:
        """The number of voters."""
        return sum(member.is_voter for member in self.members)

    @property
    def voters_up(self) -> int:
        """The number of voters that are up."""
        return sum(member.is_voter and member.is_up for member in self.members)

    @property
    def quorum(self) -> int:
        """The number of voters that a write needs."""
        return self.count_voters().needed

    @property
    def fault_tolerance(self) -> int:
        """How many more voters may fail. Negative if the quorum is lost."""
        return self.count_voters().spare

    def count_voters(self, without: str = "") -> Quorum:
        """Return the counts as they are, or as they would be after removing a member."""
        voters = [member.id for member in self.members if member.is_voter and member.id != without]
        up = {member.id for member in self.members if member.is_up}
        return count_quorum([voters], up, self.witness, has_leader=self.leader_id is not None)

    @property
    def health(self) -> Health:
        """The overall health."""
        if not self.voters:
            return Health.BOOTSTRAPPING if self.members else Health.UNKNOWN
        if self.fault_tolerance < 0:
            return Health.QUORUM_LOST
        if self.leader_id is None:
            return Health.LEADERLESS
        return Health.SAFE if self.fault_tolerance else Health.NO_SPARE


def build_cluster(samples: Sequence[Sample], now: float) -> Cluster:
    """Derive the cluster from the samples of all endpoints."""
    by_id = _best_samples(samples)
    reference = _reference_sample(by_id)
    if reference is None or reference.status is None:
        return Cluster(unreachable=tuple(samples))
    status = reference.status
    ids = {status["node_id"], *(peer["id"] for peer in status["peers"])}
    ids |= {item for item, sample in by_id.items() if _was_removed(sample)}
    leader_id = _leader_id(by_id)
    members = [
        _build_member(member_id, by_id.get(member_id), reference, by_id, now)
        for member_id in sorted(ids, key=natural_sort_key)
    ]
    views = {status["node_id"]: parse_witness(status.get("witness"))}
    views |= {
        each.id: parse_witness(each.status.get("witness"))
        for each in members
        if each.status and each.status_is_fresh
    }
    voters = {member.id for member in members if member.is_voter and member.is_up}
    witness = combine_witness(views, voters, leader_id)
    return Cluster(tuple(members), leader_id, status["term"], status["cluster_id"], witness=witness)


def natural_sort_key(name: str) -> list[tuple[int, str]]:
    """Return a sort key that puts node2 before node10."""
    return [(int(digits or 0), text) for digits, text in re.findall(r"([0-9]+)|([^0-9]+)", name)]


def _best_samples(samples: Sequence[Sample]) -> dict[str, Sample]:
    """Return the best sample of each member of one cluster: that of the first endpoint.

    Nodes that report being in the wrong cluster are considered last.
    """
    known = [sample for sample in samples if sample.status is not None]
    reported = [item.status for item in known if item.status and item.status["cluster_id"]]
    reported.sort(key=lambda status: bool(status["wrong_cluster"]))
    cluster_id = reported[0]["cluster_id"] if reported else ""
    best: dict[str, Sample] = {}
    for sample in known:
        status = sample.status
        if status is None or (sample.member_id and sample.member_id != status["node_id"]):
            continue
        if status["cluster_id"] and status["cluster_id"] != cluster_id:
            continue
        other = best.get(status["node_id"])
        if other is None or _freshness(sample) > _freshness(other):
            best[status["node_id"]] = sample
    return best


def _freshness(sample: Sample) -> tuple[bool, float]:
    return sample.is_fresh, sample.received_at


def _reference_sample(by_id: dict[str, Sample]) -> Sample | None:
    """Choose the member whose view of its peers is used: the leader, else the most up to date."""

    def rank(sample: Sample) -> tuple[bool, bool, int, bool, int, float]:
        status = sample.status
        assert status is not None  # noqa: S101 - only samples with a status are selected
        is_member = status["role"] not in {"joining", "removed"}
        leads = status["role"] == "leader"
        fresh = sample.is_fresh
        return is_member, fresh, status["term"], leads, status["commit_index"], sample.received_at

    return max(by_id.values(), key=rank, default=None)


def _leader_id(by_id: dict[str, Sample]) -> str | None:
    """Return the node that leads in the highest term, by its own status or a connected peer's."""
    fresh = [item.status for item in by_id.values() if item.is_fresh and item.status]
    term = max((status["term"] for status in fresh), default=0)
    for status in fresh:
        if status["role"] == "leader" and status["term"] == term:
            return status["node_id"]
    for status in fresh:
        peer = peer_of(status, status["leader_id"])
        if status["term"] == term and peer is not None and peer["connected"]:
            peer_sample = by_id.get(peer["id"])
            # A reachable node that does not claim to lead overrides its peers.
            if peer_sample is None or not (peer_sample.is_fresh or peer_sample.is_gone):
                return peer["id"]
    return None


def _was_removed(sample: Sample) -> bool:
    return sample.is_fresh and sample.status is not None and sample.status["role"] == "removed"


def _build_member(
    member_id: str,
    sample: Sample | None,
    reference: Sample,
    by_id: dict[str, Sample],
    now: float,
) -> Member:
    reported = reference.status
    assert reported is not None  # noqa: S101 - the reference sample always has a status
    peer = peer_of(reported, member_id)
    status = sample.status if sample else None
    is_fresh = sample is not None and sample.is_fresh
    role = peer["role"] if peer else ""
    state = _state_from_peers(member_id, by_id)
    lag = _lag(reported, member_id) if reference.is_fresh else None
    unreachable_seconds = None
    if is_fresh and status is not None:
        role, state = status["role"], _state(status, lag)
    else:
        since = sample.failing_since if sample else _last_contact_at(member_id, by_id)
        unreachable_seconds = None if since is None else now - since
    return Member(
        id=member_id,
        role=role,
        state=state,
        is_voter=(peer["role"] if peer else role) not in NOT_VOTING,
        status=status,
        unreachable_seconds=unreachable_seconds,
        peer=peer,
        lag=lag,
        endpoint=sample.endpoint if sample else peer["http_address"] if peer else "",
    )


def _last_contact_at(member_id: str, by_id: dict[str, Sample]) -> float | None:
    """Return when any peer last had contact with a member, or None if none has had any."""
    times = []
    for sample in by_id.values():
        peer = peer_of(sample.status, member_id) if sample.status else None
        if peer is not None and peer["last_contact_ms"] is not None:
            times.append(sample.received_at - peer["last_contact_ms"] / 1000)
    return max(times, default=None)


def _lag(reported: Status, member_id: str) -> int | None:
    if reported["role"] != "leader":
        return None
    if member_id == reported["node_id"]:
        return 0
    peer = peer_of(reported, member_id)
    if peer is None or peer["match_index"] is None:
        return None
    if peer["match_index"] == 0 and not peer["connected"]:
        return None  # a new leader does not know its progress yet
    return max(0, reported["last_log_index"] - peer["match_index"])


def _state(status: Status, lag: int | None) -> MemberState:
    """Return the most severe state that applies to a reachable member."""
    conditions = {
        MemberState.REMOVED: status["role"] == "removed",
        MemberState.JOINING: status["role"] == "joining",
        MemberState.DISK_FULL: status["disk"]["full"],
        MemberState.STALLED: bool(status.get("commit_stall")),
        MemberState.OVER_QUOTA: status["disk"]["over_quota"],
        MemberState.CAMPAIGNS: status["role"].endswith("candidate"),
        MemberState.CATCHING_UP: (lag or 0) > CATCHING_UP_ENTRIES,
    }
    return next((state for state, applies in conditions.items() if applies), MemberState.UP)


def _state_from_peers(member_id: str, by_id: dict[str, Sample]) -> MemberState:
    """Return the state of a member that is unreachable from here but may not be from its peers."""
    own = by_id.get(member_id)
    if own is not None and own.is_gone:
        return MemberState.DOWN
    for sample in by_id.values():
        peer = peer_of(sample.status, member_id) if sample.status and sample.is_fresh else None
        if peer is not None and peer["connected"]:
            return MemberState.UNSEEN
    return MemberState.DOWN
