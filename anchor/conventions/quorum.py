"""Counts how many voters may still fail, from what the members report. This module is pure.

``/cluster``, ``doctor``, the metrics and the dashboard share it, so that they agree. It only
describes a cluster: the consensus core has its own rules, and does not use it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from anchor.conventions.text import joined

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping

OK, UNKNOWN = "ok", "unknown"
PENDING: Final = "pending"
"""The state of a witness that was requested, but is not in the configuration yet."""

_PROBLEMS = {
    UNKNOWN: "the witness has not responded yet",
    PENDING: "the witness has not been added yet",
    "unreachable": "the witness is unreachable",
    "missing": "the witness record is missing",
    "damaged": "the witness record is damaged",
    "foreign": "the witness record belongs to another cluster",
    "rolled_back": "the witness record was rolled back",
    "fenced": "the witness was fenced by 'recover'",
}

FAILOVER_REQUESTS = 7  # three reads, and two swaps that each read first
MAX_WITNESS_LATENCY_SECONDS = 0.5  # for a failover within 5 s

_RESET = "check the storage, then run 'witness reset' while all voters are up"

WITNESS_ADVICE = {
    "unreachable": "check the network, the mount and the credentials",
    "missing": "if the other nodes still read it, give this node the same storage; otherwise "
    + _RESET,
    "damaged": _RESET,
    "rolled_back": _RESET,
    "foreign": "if 'recover' has replaced this cluster, stop this node; if another cluster uses "
    f"the location, move the witness with 'witness set LOCATION'; otherwise {_RESET}",
    "fenced": "stop this node, keep its directory, and join the recovered cluster with a new --dir",
}
"""What the operator should do about a node that reports the state."""


class WitnessStatus(NamedTuple):
    """The ``witness`` field of ``/status``."""

    location: str = ""
    id: str = ""
    votes: bool = False
    state: str = UNKNOWN
    error: str = ""
    degraded: bool = False
    holders: tuple[str, ...] = ()
    waiting_for: tuple[str, ...] = ()
    version: int = 0
    latency_seconds: float = 0.0

    @property
    def problem(self) -> str:
        """A clause about the state, or "" if the witness works."""
        if self.state == OK:
            return ""
        return _PROBLEMS.get(self.state, f"the witness is {self.state}")

    @property
    def diagnosis(self) -> str:
        """Like ``problem``, with the location and the cause."""
        if not self.error:
            return f"{self.problem} ({self.location})"
        failure = "has not been added yet" if self.state == PENDING else "cannot be used"
        return f"the witness at {self.location} {failure}: {self.error}"

    @property
    def slowness(self) -> str:
        """A clause about a latency that delays or prevents a failover, or ""."""
        if (seconds := self.latency_seconds) <= MAX_WITNESS_LATENCY_SECONDS:
            return ""
        return (
            f"the witness takes {seconds:.1f} s for a request, so a failover takes more than "
            f"{FAILOVER_REQUESTS * seconds:.0f} s, and from about 1.5 s on it fails"
        )

    @property
    def matters(self) -> bool:
        """Whether it has a vote, or is still to be added."""
        return self.votes or self.state == PENDING

    @property
    def exposure(self) -> str:
        """A clause about the disks that have the newest writes, or "" unless it is degraded."""
        if not self.degraded:
            return ""
        disks = "the disk" if len(self.holders) <= 1 else "the disks"
        return f"new writes are only on {disks} of {joined(self.holders or ['the leader'])}"

    @property
    def awaited(self) -> str:
        """The members without which there can be no leader, and why; "" if there are none."""
        if not self.waiting_for:
            return ""
        return f"{' or '.join(self.waiting_for)}, which may have newer writes"


class Quorum(NamedTuple):
    """How many voters exist, are up and are needed. ``spare`` is negative without a quorum."""

    voters: int = 0
    up: int = 0
    needed: int = 1
    spare: int = -1


def parse_witness(fields: object) -> WitnessStatus | None:
    """Parse the field, if there is one. Missing and mistyped values keep their defaults."""
    if not isinstance(fields, dict):
        return None
    values: dict[str, Any] = {}
    for name, default in WitnessStatus._field_defaults.items():
        value = fields.get(name)
        value = tuple(map(str, value)) if isinstance(value, list | tuple) else value
        values[name] = value if type(value) is type(default) else default
    return WitnessStatus(**values)


def combine_witness(
    views: Mapping[str, WitnessStatus | None], voters: Collection[str], leader_id: str | None
) -> WitnessStatus | None:
    """Merge the views of the members that respond.

    The leader, or else the first member, knows which witness is the current one. The state is that
    of a voter for which it fails, because that voter could not continue alone. The holders are the
    leader's, since the others read the record only every few seconds.
    """
    reference = views.get(leader_id or "", next(iter(views.values()), None))
    if reference is None:
        return None
    same = {i: view for i, view in views.items() if view and view.id == reference.id}
    if leader_id not in same:
        reference = max(same.values(), key=lambda view: view.version)
    failing = (view for i, view in same.items() if i in voters and view.problem)
    worst = min(failing, key=lambda view: view.state == UNKNOWN, default=reference)
    awaited = set() if leader_id else {i for view in same.values() for i in view.waiting_for}
    return reference._replace(
        latency_seconds=max(view.latency_seconds for view in same.values()),
        state=worst.state,
        error=worst.error,
        waiting_for=tuple(sorted(awaited)),
    )


def count_quorum(
    voter_sets: Iterable[Collection[str]],
    up: Collection[str],
    witness: WitnessStatus | None,
    *,
    has_leader: bool,
) -> Quorum:
    """Return the counts of the voter set with the fewest spare voters (thesis §4.3).

    A witness lets half of an even number of voters serve. A degraded leader no longer needs it.
    """
    is_degraded = witness is not None and witness.degraded
    breaks_ties = (is_degraded and has_leader) or (
        witness is not None and not witness.problem and not witness.waiting_for
    )
    counts = []
    for voters in filter(None, voter_sets):
        count, majority = sum(voter in up for voter in voters), len(voters) // 2 + 1
        needed = (len(voters) + 1) // 2 if breaks_ties else majority
        # While the record names holders, not every half of the voters can continue.
        spare = count - (majority if is_degraded and count >= majority else needed)
        counts.append(Quorum(len(voters), count, needed, spare))
    return min(counts, key=lambda each: each.spare, default=Quorum())
