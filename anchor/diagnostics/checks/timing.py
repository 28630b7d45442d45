"""Checks the round-trip times between the voters, and the members' clocks."""

from __future__ import annotations

import itertools
from typing import TYPE_CHECKING

from anchor.conventions.units import format_duration, format_flag_duration
from anchor.diagnostics.deployments import client_command, deployment_of
from anchor.diagnostics.findings import Finding, Fix, Result, passed
from anchor.node.monitoring.timeout_advice import (
    ADVISED_ROUND_TRIPS,
    MIN_ROUND_TRIPS,
    advised_timeout,
)

if TYPE_CHECKING:
    from anchor.diagnostics.findings import Cluster

MAX_SKEW_SECONDS = 1.0  # etcd warns at the same difference
FAR_LEADER_RATIO = 2  # of the round trips to a majority


def slowest_link(cluster: Cluster) -> tuple[float, tuple[str, ...]]:
    """Return the longest round trip between two voters in ms, and those voters; or 0 and none.

    Each sample is the smallest of several, so it excludes queueing and a busy CPU. The slower
    direction counts, because the two may take different routes.
    """
    links = (
        (1000 * document["min_round_trip_seconds"][other], (member_id, other))
        for member_id, other in itertools.permutations(cluster.voters, 2)
        if (document := cluster.documents.get(member_id))
        and other in document["min_round_trip_seconds"]
    )
    return max(links, default=(0.0, ()))


def longer_timeout(cluster: Cluster, advice: str, needed_ms: float = 0) -> Fix:
    """Return the fix for the member with the shortest election timeout; by default, double it."""
    timeouts = {i: cluster.documents[i]["election_timeout_ms"] for i in cluster.leader_last()}
    member_id = min(timeouts, key=timeouts.__getitem__)
    needed_ms = needed_ms or 2 * timeouts[member_id]
    # If the others have a sufficient timeout already, this member gets the same one.
    longest_ms = max(timeouts.values())
    timeout = (
        format_flag_duration(longest_ms) if longest_ms >= needed_ms else advised_timeout(needed_ms)
    )
    deployment = deployment_of(cluster, member_id)
    return Fix(
        f"{advice} --election-timeout {timeout}. {deployment.restart_advice}",
        deployment.restart({"election-timeout": timeout}),
    )


def check_round_trips(cluster: Cluster) -> list[Finding]:
    """Warn if an election timeout has few round trips; fail if elections would time out."""
    round_trip_ms, link = slowest_link(cluster)
    if not link:
        return passed("not measured yet" if len(cluster.voters) > 1 else "there is no other voter")
    timeout_ms = min(document["election_timeout_ms"] for document in cluster.documents.values())
    duration, timeout = format_duration(round_trip_ms / 1000), format_flag_duration(timeout_ms)
    if timeout_ms >= ADVISED_ROUND_TRIPS * round_trip_ms:
        return passed(f"the slowest takes {duration}, and the election timeout is {timeout}")
    result = Result.WARN if timeout_ms >= MIN_ROUND_TRIPS * round_trip_ms else Result.FAIL
    message = (
        f"a round trip from {link[0]} to {link[1]} takes {duration}, too long for an election "
        f"timeout of {timeout}"
    )
    fix = longer_timeout(cluster, "All members need", ADVISED_ROUND_TRIPS * round_trip_ms)
    return [Finding(result, message, link, fix, is_provisional=True)]


def check_far_leader(cluster: Cluster) -> list[Finding]:
    """Warn if another voter would commit writes much sooner than the leader does.

    A busy process also responds late, so the gain must exceed what the voters' load can explain.
    """
    leader_id = cluster.leader_id or ""
    voters = {i: each for i, each in cluster.documents.items() if i in cluster.voters}
    distances = {i: seconds for i in voters if (seconds := _seconds_to_majority(cluster, i))}
    if leader_id not in distances:
        return passed("not measured" if len(cluster.voters) > 1 else "there is no other voter")
    able = [
        i for i in distances if not (voters[i]["unready"] or cluster.statuses[i]["disk"]["full"])
    ]
    nearest = min(able, key=distances.__getitem__, default=leader_id)
    current, best = distances[leader_id], distances[nearest]
    message = f"the leader, {leader_id}, reaches a majority in {format_duration(current)}"
    least_gain = max(each["far_seconds"] for each in voters.values())
    if current < FAR_LEADER_RATIO * best or current - best < least_gain:
        return passed(message)
    message += f", but {nearest} needs only {format_duration(best)}"
    command = client_command(cluster, "leader", "transfer", nearest)
    fix = Fix(f"Every write waits that long. Let {nearest} lead", command)
    return [Finding(Result.WARN, message, [leader_id], fix, is_provisional=True)]


def _seconds_to_majority(cluster: Cluster, voter: str) -> float | None:
    """Return the round trip to the nearest majority that responds, or None if it is unknown."""
    times = {i: each["min_round_trip_seconds"] for i, each in cluster.documents.items()}
    round_trips: list[float] = sorted(
        max(times[voter].get(other, 0.0), times[other].get(voter, 0.0))
        for other in cluster.voters
        if other != voter and other in times
    )
    needed = len(cluster.voters) // 2
    return round_trips[needed - 1] if 0 < needed <= len(round_trips) and all(round_trips) else None


def check_clocks(cluster: Cluster) -> list[Finding]:
    """Warn about clocks that certainly differ from most others.

    A member got the request after it was sent, and responded before the response arrived. That
    bounds its clock's offset from both sides. A delay widens the bounds, but causes no warning.
    """
    bounds: dict[str, tuple[float, float]] = {}
    for member_id, document in cluster.documents.items():
        report = cluster.reports[member_id]
        low = document["responded_at"] - report.sent_at - report.round_trip_seconds
        high = document["received_at"] - report.sent_at
        bounds[member_id] = min(low, high), max(low, high)  # a clock may have jumped meanwhile

    def offset(member_id: str, reference: str) -> float:
        (low, high), (other_low, other_high) = bounds[member_id], bounds[reference]
        return max(0.0, low - other_high) + min(0.0, high - other_low)

    def outliers(reference: str) -> list[str]:
        return [i for i in bounds if abs(offset(i, reference)) > MAX_SKEW_SECONDS]

    reference = min(reversed(cluster.leader_last()), key=lambda each: len(outliers(each)))
    problems = []
    for member_id in outliers(reference):
        seconds = offset(member_id, reference)
        message = (
            f"the clock of {member_id} is {format_duration(abs(seconds))} "
            f"{'ahead of' if seconds > 0 else 'behind'} that of {reference}"
        )
        fix = Fix(
            f"On the host of {member_id}, synchronize the clock", "sudo timedatectl set-ntp true"
        )
        problems.append(Finding(Result.WARN, message, [member_id], fix, is_provisional=True))
    return problems or passed(f"the clocks differ by less than {MAX_SKEW_SECONDS:g} s")
