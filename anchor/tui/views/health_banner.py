"""The banner of the cluster screen: the leader, and how many more failures are tolerated."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.tui.model.cluster import Cluster, Verdict
from anchor.tui.widgets.canvas import Ink
from anchor.tui.widgets.charts import NUMERALS
from anchor.tui.widgets.text import clip, span

if TYPE_CHECKING:
    from anchor.tui.model.view_model import Report
    from anchor.tui.widgets.canvas import Picture

ROWS = 3
NUMERAL_CELLS = 6  # including its margins

_INKS = {
    Verdict.SAFE: Ink.GOOD,
    Verdict.EDGE: Ink.WARN,
    Verdict.LEADERLESS: Ink.WARN,
    Verdict.LOST: Ink.BAD,
    Verdict.FOUNDING: Ink.WARN,
    Verdict.UNKNOWN: Ink.BAD,
}


def ink_of(verdict: Verdict) -> Ink:
    """Return the style for a health state."""
    return _INKS[verdict]


def draw_verdict(picture: Picture, report: Report) -> None:
    """Draw a large numeral and three lines of text."""
    cluster = report.cluster
    ink = ink_of(cluster.verdict)
    for y, row in enumerate(NUMERALS[_numeral(cluster)]):
        picture.put(1, y, row, ink)
    headline, meaning, reason = wording(report)
    left, room = NUMERAL_CELLS, picture.width - NUMERAL_CELLS
    picture.put(left, 0, clip(headline, room), Ink.STRONG)
    picture.put(left, 1, clip(meaning, room), ink)
    picture.put(left, 2, clip(reason, room), Ink.FAINT)


def _numeral(cluster: Cluster) -> str:
    match cluster.verdict:
        case Verdict.SAFE | Verdict.EDGE:
            return str(cluster.spare) if cluster.spare <= 4 else "+"
        case Verdict.LEADERLESS | Verdict.FOUNDING:
            return "?"
        case _:
            return "!"


_REFUSALS = ("unauthenticated", "forbidden")  # error codes at the start of a message


def wording(report: Report) -> tuple[str, str, str]:
    """Return the banner's lines: the headline, its consequence and the details."""
    cluster = report.cluster
    since = report.leader_since
    lasting = f" for {span(report.now - since)}" if since is not None else ""
    up, voters, needed = cluster.voters_up, cluster.voters, cluster.needed
    reason = f"{up} of {voters} voters up, {needed} needed"
    match cluster.verdict:
        case Verdict.SAFE | Verdict.EDGE:
            return (
                f"{cluster.leader_id} leads",
                _spare(cluster),
                f"{reason} · term {cluster.term}{lasting}",
            )
        case Verdict.LEADERLESS:
            return f"No leader{lasting}", "Writes wait for an election", reason
        case Verdict.LOST:
            missing = needed - up
            nodes = "one more node" if missing == 1 else f"{missing} more nodes"
            return "Quorum lost", f"Writes wait until {nodes} can vote", reason
        case Verdict.FOUNDING:
            return "No cluster yet", "Nodes look for each other", "None of them has a vote"
        case _ if any(sighting.error.startswith(_REFUSALS) for sighting in cluster.silent):
            return (
                "Access denied",
                "Permission to see the state is required; give a token with --token-file",
                _silence(cluster),
            )
        case _:
            return (
                "No node responds",
                "Retrying; set the addresses with --endpoints",
                _silence(cluster),
            )


def _spare(cluster: Cluster) -> str:
    if cluster.voters == 1:
        return "A single node: its failure stops everything"
    if cluster.spare == 0:
        return "No more node may fail"
    return "1 more node may fail" if cluster.spare == 1 else f"{cluster.spare} more nodes may fail"


def _silence(cluster: Cluster) -> str:
    return "  ".join(sighting.error or sighting.endpoint for sighting in cluster.silent)


def in_one_line(report: Report) -> str:
    """Return a one-line summary, for a terminal that is too small for anything else."""
    headline, meaning, _ = wording(report)
    return f"{headline}. {meaning}."
