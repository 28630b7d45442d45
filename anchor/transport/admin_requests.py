"""Admin requests to the leader, other than joins and removals.

Operators send them, and so does a member whose address has changed. The class names ``Promote``,
``Transfer`` and ``Replace`` and their fields are part of the legacy JSON wire format.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum


@dataclass(frozen=True, slots=True)
class TargetMember:
    """The desired state of a member.

    An empty ``http_address`` keeps the current one, or uses the one that the node reports.
    """

    id: str
    address: str
    http_address: str = ""
    voter: bool = True


@dataclass(frozen=True, slots=True)
class Promote:
    """Promote a learner to a voter once it has caught up."""

    member_id: str


@dataclass(frozen=True, slots=True)
class Transfer:
    """Transfer leadership to this voter, or to any other voter if the ID is empty."""

    member_id: str = ""


@dataclass(frozen=True, slots=True)
class Replace:
    """Replace the membership with ``targets``."""

    targets: tuple[TargetMember, ...]
    force: bool = False


@dataclass(frozen=True, slots=True)
class Move:
    """Update the addresses of the member that has this incarnation."""

    member_id: str
    incarnation: int
    address: str
    http_address: str


@dataclass(frozen=True, slots=True)
class PlanMove:
    """Record the peer address at which a member is going to be restarted."""

    member_id: str
    address: str


class WitnessAction(StrEnum):
    """What to do with the witness. The values are part of the wire format."""

    SET = "set"
    RESET = "reset"
    REMOVE = "remove"
    RESUME = "resume"  # add a pending witness, unless an operator has decided otherwise since


@dataclass(frozen=True, slots=True)
class ChangeWitness:
    """Change the witness. ``force`` allows overwriting the record of another cluster.

    ``location`` is the new one for ``SET``, and otherwise the one that is pending on the sender.
    """

    action: WitnessAction
    location: str = ""
    force: bool = False


AdminOperation = Promote | Transfer | Replace | Move | PlanMove | ChangeWitness


@dataclass(frozen=True, slots=True)
class AdminRequest:
    """An operation for the leader to execute. See ``JoinRequest`` for ``forwarded``."""

    operation: AdminOperation
    forwarded: bool = False


@dataclass(frozen=True, slots=True)
class AdminResponse:
    """The result of an admin request. ``error_code`` is empty on success."""

    error_code: str = ""
    error_detail: str = ""
