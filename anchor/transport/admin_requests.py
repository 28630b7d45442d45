"""Orders: what the leader is asked for beside letting members in and out.

They come from operators, and from members whose address has changed.
"""

from __future__ import annotations

from anchor.frozen import frozen


@frozen
class TargetMember:
    """A member as it shall be. An empty ``http_address``: as it is, or as the node itself says."""

    id: str
    address: str
    http_address: str = ""
    voter: bool = True


@frozen
class Promote:
    """Give a learner a vote, once it has caught up."""

    member_id: str


@frozen
class Transfer:
    """Let this voter lead; empty: any other."""

    member_id: str = ""


@frozen
class Replace:
    """Make these the members."""

    targets: tuple[TargetMember, ...]
    force: bool = False


@frozen
class Move:
    """The member on this disk is here now; what the configuration says of it is out of date."""

    member_id: str
    incarnation: int
    address: str
    http_address: str


Order = Promote | Transfer | Replace | Move


@frozen
class OrderRequest:
    """Have this carried out. ``forwarded`` as in a JoinRequest."""

    order: Order
    forwarded: bool = False


@frozen
class OrderResponse:
    """``error_code`` is empty when it is done."""

    error_code: str = ""
    error_detail: str = ""
