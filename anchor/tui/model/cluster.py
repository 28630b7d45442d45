"""Derives the state of the cluster from the latest status of each member.

A reachable member is trusted about itself. Replication progress and unreachable members are taken
from the leader, or else from the most up-to-date member. A leader that no node can reach is no
longer shown as the leader, even if recent statuses still name it.
"""

from __future__ import annotations

import enum
import re
from typing import TYPE_CHECKING

from anchor.frozen import frozen

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.tui.model.status import Peer, Status

REFUSED = "connection refused"
"""The end of the client's error message when the host is up but no node is listening."""

NOT_VOTING = frozenset({"learner", "joining", "removed"})

CATCHING_UP_ENTRIES = 1000
"""A member that lags by more entries than this is shown as catching up."""


@frozen
class Sighting:
    """The result of polling one endpoint. Times are on the dashboard's monotonic clock."""

    endpoint: str
    status: Status | None = None
    """The last status received, however old."""
    heard_at: float = 0.0
    failing_since: float | None = None
    """When polls began to fail; None while they succeed."""
    error: str = ""
    member_id: str = ""
    """The member expected at a discovered endpoint; empty for an endpoint given by the user."""

    @property
    def is_fresh(self) -> bool:
        """Whether the last poll succeeded."""
        return self.status is not None and self.failing_since is None

    @property
    def is_gone(self) -> bool:
        """Whether the node has certainly stopped, whatever its peers still report."""
        return self.failing_since is not None and self.error.endswith(REFUSED)


class State(enum.Enum):
    """A member's state, as shown in the table."""

    UP = "up"
    CAMPAIGNS = "campaigns"
    CATCHING_UP = "catching up"
    JOINING = "joining"
    DISK_FULL = "disk full"
    OVER_QUOTA = "over quota"
    REMOVED = "removed"
    UNSEEN = "unseen"  # unreachable from here, but connected to its peers
    DOWN = "down"


@frozen
class Member:
    """Everything known about one member."""

    id: str
    role: str
    state: State
    is_voter: bool
    status: Status | None = None
    silent_seconds: float | None = None
    """How long it has been unreachable; None while it responds."""
    peer: Peer | None = None
    """The member as the leader sees it."""
    lag: int | None = None
    """How many entries of the leader's log it lacks."""
    endpoint: str = ""

    @property
    def http_address(self) -> str:
        """Its client address, as reported by a peer or by itself."""
        told = self.peer.http_address if self.peer else ""
        return told or (self.status.http_address if self.status else "")

    @property
    def status_is_fresh(self) -> bool:
        """Whether its last poll succeeded."""
        return self.status is not None and self.silent_seconds is None

    @property
    def is_up(self) -> bool:
        """Whether it currently counts towards a quorum."""
        return self.state not in {State.DOWN, State.REMOVED, State.JOINING}


class Verdict(enum.Enum):
    """The overall health of the cluster."""

    SAFE = "there is a leader, and a node may fail"
    EDGE = "there is a leader, and no node may fail"
    LEADERLESS = "enough voters are up, and none leads"
    LOST = "too few voters are up"
    FOUNDING = "nodes respond, but have not formed a cluster yet"
    UNKNOWN = "no node responds"


@frozen
class Cluster:
    """All members, and the quorum arithmetic derived from them."""

    members: tuple[Member, ...] = ()
    leader_id: str | None = None
    term: int = 0
    cluster_id: str = ""
    silent: tuple[Sighting, ...] = ()
    """The polled endpoints, if none of them has ever responded."""

    def member(self, member_id: str) -> Member | None:
        return next((member for member in self.members if member.id == member_id), None)

    @property
    def leader(self) -> Member | None:
        """The leader, if there is one."""
        return self.member(self.leader_id) if self.leader_id else None

    @property
    def replicas(self) -> tuple[Member, ...]:
        """The members that should have the log, including the leader."""
        strangers = {State.REMOVED, State.JOINING}
        return tuple(member for member in self.members if member.state not in strangers)

    @property
    def voters(self) -> int:
        """The number of voters."""
        return sum(member.is_voter for member in self.members)

    @property
    def voters_up(self) -> int:
        """The number of voters that are up."""
        return sum(member.is_voter and member.is_up for member in self.members)

    @property
    def needed(self) -> int:
        """The number of voters that form a majority."""
        return self.voters // 2 + 1

    @property
    def spare(self) -> int:
        """How many more voters may fail. Negative if the quorum is lost."""
        return self.voters_up - self.needed

    @property
    def verdict(self) -> Verdict:
        """The overall health."""
        if not self.voters:
            return Verdict.FOUNDING if self.members else Verdict.UNKNOWN
        if self.spare < 0:
            return Verdict.LOST
        if self.leader_id is None:
            return Verdict.LEADERLESS
        return Verdict.SAFE if self.spare else Verdict.EDGE


def cluster_of(sightings: Sequence[Sighting], now: float) -> Cluster:
    """Derive the cluster from the samples of all endpoints."""
    by_id = _believed(sightings)
    witness = _witness(by_id)
    if witness is None or witness.status is None:
        return Cluster(silent=tuple(sightings))
    status = witness.status
    ids = {status.node_id, *(peer.id for peer in status.peers)}
    ids |= {each for each, sighting in by_id.items() if _was_removed(sighting)}
    leader_id = _leader_id(by_id)
    members = [
        _member(member_id, by_id.get(member_id), witness, by_id, now)
        for member_id in sorted(ids, key=natural)
    ]
    return Cluster(tuple(members), leader_id, status.term, status.cluster_id)


def natural(name: str) -> list[tuple[int, str]]:
    """Return a sort key that puts node2 before node10."""
    return [(int(digits or 0), text) for digits, text in re.findall(r"([0-9]+)|([^0-9]+)", name)]


def _believed(sightings: Sequence[Sighting]) -> dict[str, Sighting]:
    """Return the best sample of each member of one cluster: that of the first endpoint.

    Nodes that report being in the wrong cluster are considered last.
    """
    known = [sighting for sighting in sightings if sighting.status is not None]
    told = [each.status for each in known if each.status and each.status.cluster_id]
    told.sort(key=lambda status: bool(status.wrong_cluster))
    of_cluster = told[0].cluster_id if told else ""
    best: dict[str, Sighting] = {}
    for sighting in known:
        status = sighting.status
        if status is None or (sighting.member_id and sighting.member_id != status.node_id):
            continue
        if status.cluster_id and status.cluster_id != of_cluster:
            continue
        other = best.get(status.node_id)
        if other is None or _trust(sighting) > _trust(other):
            best[status.node_id] = sighting
    return best


def _trust(sighting: Sighting) -> tuple[bool, float]:
    return sighting.is_fresh, sighting.heard_at


def _witness(by_id: dict[str, Sighting]) -> Sighting | None:
    """Choose the member whose view of its peers is used: the leader, else the most up to date."""

    def worth(sighting: Sighting) -> tuple[bool, bool, int, bool, int, float]:
        status = sighting.status
        assert status is not None  # noqa: S101 - only samples with a status are selected
        is_member = status.role not in {"joining", "removed"}
        leads = status.role == "leader"
        commit_index = status.commit_index or 0
        fresh = sighting.is_fresh
        return is_member, fresh, status.term, leads, commit_index, sighting.heard_at

    return max(by_id.values(), key=worth, default=None)


def _leader_id(by_id: dict[str, Sighting]) -> str | None:
    """Return the node that leads in the highest term, by its own status or a connected peer's."""
    fresh = [each.status for each in by_id.values() if each.is_fresh and each.status]
    term = max((status.term for status in fresh), default=0)
    for status in fresh:
        if status.role == "leader" and status.term == term:
            return status.node_id
    for status in fresh:
        peer = status.peer(status.leader_id) if status.leader_id else None
        if status.term == term and peer is not None and peer.is_connected:
            seen = by_id.get(peer.id)
            # A reachable node that does not claim to lead overrides its peers.
            if seen is None or not (seen.is_fresh or seen.is_gone):
                return peer.id
    return None


def _was_removed(sighting: Sighting) -> bool:
    return sighting.is_fresh and sighting.status is not None and sighting.status.role == "removed"


def _member(
    member_id: str,
    sighting: Sighting | None,
    witness: Sighting,
    by_id: dict[str, Sighting],
    now: float,
) -> Member:
    told = witness.status
    assert told is not None  # noqa: S101 - the reference sample always has a status
    peer = told.peer(member_id)
    status = sighting.status if sighting else None
    is_fresh = sighting is not None and sighting.is_fresh
    role = peer.role if peer else ""
    state = _state_from_afar(member_id, by_id)
    lag = _lag(told, member_id) if witness.is_fresh else None
    silent_seconds = None
    if is_fresh and status is not None:
        role, state = status.role, _state(status, lag)
    else:
        since = sighting.failing_since if sighting else None
        silent_seconds = 0.0 if since is None else now - since
    return Member(
        id=member_id,
        role=role,
        state=state,
        is_voter=(peer.role if peer else role) not in NOT_VOTING,
        status=status,
        silent_seconds=silent_seconds,
        peer=peer,
        lag=lag,
        endpoint=sighting.endpoint if sighting else peer.http_address if peer else "",
    )


def _lag(told: Status, member_id: str) -> int | None:
    if told.role != "leader" or told.last_log_index is None:
        return None
    if member_id == told.node_id:
        return 0
    peer = told.peer(member_id)
    if peer is None or peer.match_index is None:
        return None
    if peer.match_index == 0 and not peer.is_connected:
        return None  # a new leader does not know its progress yet
    return max(0, told.last_log_index - peer.match_index)


def _state(status: Status, lag: int | None) -> State:
    """Return the most severe state that applies to a reachable member."""
    found = {
        State.REMOVED: status.role == "removed",
        State.JOINING: status.role == "joining",
        State.DISK_FULL: status.disk.is_full,
        State.OVER_QUOTA: status.disk.is_over_quota,
        State.CAMPAIGNS: status.role.endswith("candidate"),
        State.CATCHING_UP: (lag or 0) > CATCHING_UP_ENTRIES,
    }
    return next((state for state, is_so in found.items() if is_so), State.UP)


def _state_from_afar(member_id: str, by_id: dict[str, Sighting]) -> State:
    """Return the state of a member that is unreachable from here but may not be from its peers."""
    own = by_id.get(member_id)
    if own is not None and own.is_gone:
        return State.DOWN
    for sighting in by_id.values():
        peer = sighting.status.peer(member_id) if sighting.status and sighting.is_fresh else None
        if peer is not None and peer.is_connected:
            return State.UNSEEN
    return State.DOWN
