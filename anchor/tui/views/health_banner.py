"""The most important fact, largest: is there a leader, and how many more failures does it stand."""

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
NUMERAL_CELLS = 6  # with what is around it

_INKS = {
    Verdict.SAFE: Ink.GOOD,
    Verdict.EDGE: Ink.WARN,
    Verdict.LEADERLESS: Ink.WARN,
    Verdict.LOST: Ink.BAD,
    Verdict.FOUNDING: Ink.WARN,
    Verdict.UNKNOWN: Ink.BAD,
}


def ink_of(verdict: Verdict) -> Ink:
    """Choose the ink for how things are."""
    return _INKS[verdict]


def draw_verdict(picture: Picture, report: Report) -> None:
    """Draw a large numeral and three lines."""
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


_REFUSALS = ("unauthenticated", "forbidden")  # how these errors begin


def wording(report: Report) -> tuple[str, str, str]:
    """Say it in three lines: who leads, what that means, and why."""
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
                "You are not let in",
                "It takes the right to see the state; --token-file says who you are",
                _silence(cluster),
            )
        case _:
            return (
                "Nobody answers",
                "Asking again and again; --endpoints says whom",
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
    """Say it in one line, for a terminal too small for anything else."""
    headline, meaning, _ = wording(report)
    return f"{headline}. {meaning}."
