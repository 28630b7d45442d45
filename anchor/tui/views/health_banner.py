"""The banner of the cluster screen: the leader, and how many more failures are tolerated."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.conventions.text import counted
from anchor.conventions.units import format_short_duration
from anchor.tui.canvas import Style
from anchor.tui.model.cluster import Cluster, FailureCause, Health
from anchor.tui.text import clip
from anchor.tui.widgets import (
    NUMERALS,
)

if TYPE_CHECKING:
    from anchor.tui.canvas import Canvas
    from anchor.tui.model.view_model import ViewModel

ROWS = 3
NUMERAL_CELLS = 6  # including its margins

HEALTH_STYLES = {
    Health.SAFE: Style.GOOD,
    Health.NO_SPARE: Style.WARN,
    Health.LEADERLESS: Style.WARN,
    Health.QUORUM_LOST: Style.BAD,
    Health.BOOTSTRAPPING: Style.WARN,
    Health.UNKNOWN: Style.BAD,
}

_DENIALS: dict[FailureCause | None, str] = {
    FailureCause.UNAUTHENTICATED: "The nodes require a valid token; give one with --token-file",
    FailureCause.FORBIDDEN: "Your user lacks the permission --state; ask an administrator for it",
}


def draw_banner(canvas: Canvas, model: ViewModel) -> None:
    """Draw a large numeral and three lines of text."""
    cluster = model.cluster
    style = HEALTH_STYLES[cluster.health]
    for y, row in enumerate(NUMERALS[_numeral(cluster)]):
        canvas.put(1, y, row, style)
    headline, consequence, reason = banner_lines(model)
    left, text_width = NUMERAL_CELLS, canvas.width - NUMERAL_CELLS
    canvas.put(left, 0, clip(headline, text_width), Style.STRONG)
    canvas.put(left, 1, clip(consequence, text_width), style)
    canvas.put(left, 2, clip(reason, text_width), Style.FAINT)


def _numeral(cluster: Cluster) -> str:
    match cluster.health:
        case Health.SAFE | Health.NO_SPARE:
            return str(cluster.fault_tolerance) if cluster.fault_tolerance <= 4 else "+"
        case Health.LEADERLESS | Health.BOOTSTRAPPING:
            return "?"
        case _:
            return "!"


def banner_lines(model: ViewModel) -> tuple[str, str, str]:
    """Return the banner's lines: the headline, its consequence and the details."""
    cluster = model.cluster
    since = model.leader_since
    duration = f" for {format_short_duration(model.now - since)}" if since is not None else ""
    up, voters, quorum = cluster.voters_up, cluster.voters, cluster.quorum
    reason = f"{up} of {counted(voters, 'voter')} up, {quorum} needed"
    if 2 * quorum == voters:
        reason += " with the witness"
    match cluster.health:
        case Health.SAFE | Health.NO_SPARE:
            return (
                f"{cluster.leader_id} leads",
                _describe_tolerance(cluster),
                f"{reason} · term {cluster.term}{duration}",
            )
        case Health.LEADERLESS:
            return f"No leader{duration}", "Writes wait for an election", reason
        case Health.QUORUM_LOST:
            return (*_describe_lost_quorum(cluster), reason)
        case Health.BOOTSTRAPPING:
            return "No cluster yet", "Nodes look for each other", "None of them has a vote"
        case _ if denials := [each.cause for each in cluster.unreachable if each.cause in _DENIALS]:
            return "Access denied", _DENIALS[denials[0]], _describe_errors(cluster)
        case _:
            return (
                "No node responds",
                "Retrying; set the addresses with --endpoints",
                _describe_errors(cluster),
            )


def _describe_lost_quorum(cluster: Cluster) -> tuple[str, str]:
    if cluster.witness and (awaited := cluster.witness.waiting_for):
        return f"Waiting for {' or '.join(awaited)}", "It may have writes that no running node has"
    missing = cluster.quorum - cluster.voters_up
    nodes = "one more node" if missing == 1 else f"{missing} more nodes"
    return "Quorum lost", f"Writes wait until {nodes} can vote"


def _describe_tolerance(cluster: Cluster) -> str:
    if cluster.voters == 1:
        return "A single node: its failure stops everything"
    witness = cluster.witness
    if cluster.fault_tolerance == 0:
        if witness and witness.exposure:
            return f"Degraded: {witness.exposure}"
        if witness and witness.matters and witness.problem:
            return f"No failure is tolerated: {witness.problem}"
        return "One more failure stops all writes"
    return f"{counted(cluster.fault_tolerance, 'more node')} may fail"


def _describe_errors(cluster: Cluster) -> str:
    return "  ".join(sample.error or sample.endpoint for sample in cluster.unreachable)


def summary_line(model: ViewModel) -> str:
    """Return a one-line summary, for a terminal that is too small for anything else."""
    headline, consequence, _ = banner_lines(model)
    return f"{headline}. {consequence}."
