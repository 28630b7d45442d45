"""The interface through which the APIs use a node.

===========  ======================================================================================
``submit``   reads of one key, and all writes (:mod:`anchor.node.requests`)
``reads``    ranges, listings, the history and backups (``reads/queries.py``)
``watches``  the watch fan-out (``watch/fan_out.py``)
``admin``    membership, monitoring and diagnostics
``state``    the node's identity and its position in the log (``state.py``)
===========  ======================================================================================

With ``--secure``, the APIs get a store whose first four parts authorize the current caller.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Protocol

from anchor.fsm import Compact, encode_command
from anchor.node.consistency import Consistency
from anchor.node.requests.blocking import BlockingCalls

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from anchor.node.events import Events
    from anchor.node.inspection import Inspection
    from anchor.node.membership.membership import Membership
    from anchor.node.monitoring.health import Check
    from anchor.node.monitoring.metrics import Family
    from anchor.node.reads.queries import Reads
    from anchor.node.reads.usage import Usage, UsageQuery
    from anchor.node.recorders.load_meter import LoadMeter
    from anchor.node.state import NodeState
    from anchor.node.watch.fan_out import WatchHub
    from anchor.transport.requests import WitnessAction


class ChangeWitness(Protocol):
    """Sets, resets or removes the witness, and waits until that has taken effect."""

    def __call__(
        self, action: WitnessAction, location: str, *, force: bool, timeout_seconds: float
    ) -> None: ...


@dataclass(eq=False, kw_only=True)
class Admin:
    """What operators use. The functions may block and raise NodeError.

    ``inspection`` collects reports from all members; a route must apply the caller's permissions.
    """

    membership: Membership
    change_witness: ChangeWitness
    defragment: Callable[[], None]
    stop: Callable[[float], None]
    status: Callable[[], Mapping[str, object]]
    health: Callable[[], Sequence[Check]]
    members_out_of_space: Callable[[], list[str]]
    metrics: Callable[[], Sequence[Family]]
    events: Events
    inspection: Inspection
    load_meter: LoadMeter
    measure_usage: Callable[[UsageQuery, Consistency, float], Usage]


@dataclass(eq=False)
class Store(BlockingCalls):
    """The parts of a running node, with ``submit`` and its blocking forms."""

    reads: Reads
    watches: WatchHub
    admin: Admin
    state: NodeState


def ensure_revisions(store: Store, timeout_seconds: float) -> bool:
    """Enable revisions if all members support them, and return whether they do.

    Raises a NodeError.
    """
    if store.state.revision:
        return True
    if not store.state.supports_history:
        # A node that has just started does not know what is committed until it has read.
        store.read(b"", Consistency.LINEARIZABLE, timeout_seconds)
    if not store.state.supports_history:
        return False
    if not store.state.revision:
        # Revisions start with the first client command. This one has no other effect.
        store.write(encode_command(Compact()), None, timeout_seconds)
    return True
