"""The input and the output of ``doctor``'s checks."""

from __future__ import annotations

from enum import IntEnum
from typing import TYPE_CHECKING, NamedTuple

from anchor.conventions.quorum import combine_witness, count_quorum, parse_witness
from anchor.conventions.text import joined
from anchor.node.inspection import UNREACHABLE

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from anchor.documents import diagnostics
    from anchor.documents.status import Peer, Status
    from anchor.node.inspection import Document, Report


class Result(IntEnum):
    """The outcome of a check, from best to worst."""

    PASS = 0
    WARN = 1
    FAIL = 2

    def to_json(self) -> diagnostics.CheckResult:
        """Return the name in ``GET /doctor``."""
        return "fail" if self is Result.FAIL else "warn" if self is Result.WARN else "pass"


class Fix(NamedTuple):
    """One line for a POSIX shell, and the sentence that introduces it, without a final stop."""

    advice: str
    command: str


class Finding(NamedTuple):
    """A problem, or the statement that a check found none.

    A provisional problem may be a passing state, such as an election. It is reported only if it is
    still there a moment later.
    """

    result: Result
    message: str
    members: Sequence[str] = ()
    fix: Fix | None = None
    is_provisional: bool = False

    def to_json(self, check: str) -> diagnostics.Finding:
        """Return the finding as ``GET /doctor`` lists it."""
        return {
            "check": check,
            "result": self.result.to_json(),
            "members": sorted(self.members),
            "message": self.message,
            "advice": self.fix.advice if self.fix else None,
            "command": self.fix.command if self.fix else None,
        }


def passed(message: str) -> list[Finding]:
    """Return the findings of a check that found no problem."""
    return [Finding(Result.PASS, message)]


def listed(names: Iterable[str]) -> str:
    """Return ``a``, ``a and b`` or ``a, b and c``. There must be at least one name."""
    return joined(sorted(names))


class Cluster:
    """A cluster as the node ``node_id`` sees it. That node's own report must have a document."""

    def __init__(self, node_id: str, reports: Sequence[Report]) -> None:
        self.node_id = node_id
        self.reports = {report.member_id: report for report in reports}
        self.documents: dict[str, Document] = {
            report.member_id: report.document for report in reports if report.document is not None
        }
        self.local = self.documents[node_id]
        self.statuses: dict[str, Status] = {i: each["status"] for i, each in self.documents.items()}
        """The statuses in the reports, which lack ``backup``."""
        self.status = status = self.statuses[node_id]
        self.peers = {peer["id"]: peer for peer in status["peers"]}
        self.members: dict[str, Status | Peer] = {node_id: status, **self.peers}
        """The ``role``, ``address`` and ``http_address`` of each member."""
        self.voters = sorted({*self.local["voters"], *self.local["voters_outgoing"]})
        self.alive = {
            member_id
            for member_id in self.members
            if (member_id in self.peers and self.peers[member_id]["connected"])
            or (member_id in self.reports and self.reports[member_id].error != UNREACHABLE)
        }
        """The members that respond, even if they sent no report."""
        self.witness_views = {
            member_id: parse_witness(self.statuses[member_id].get("witness"))
            for member_id in (node_id, *self.documents)
        }
        leader_id = self.leader_id if self.leader_id in self.alive else None
        self.witness = combine_witness(self.witness_views, self.voters, leader_id)
        sides = (self.local["voters"], self.local["voters_outgoing"])
        quorum = count_quorum(sides, self.alive, self.witness, has_leader=leader_id is not None)
        self.spare_voters = quorum.spare
        """How many more voters may fail; negative without a quorum."""
        self.down_voters = [voter for voter in self.voters if voter not in self.alive]

    @property
    def leader_id(self) -> str | None:
        """The leader that is known in the highest term, if any."""
        statuses = self.statuses.values()
        term = max(status["term"] for status in statuses)
        leaders = (status["leader_id"] for status in statuses if status["term"] == term)
        return next(filter(None, leaders), None)

    def leader_last(self) -> list[str]:
        """Return the members that reported, in the order for a rolling restart."""
        leader_id = self.leader_id
        return sorted(self.documents, key=lambda member_id: member_id == leader_id)
