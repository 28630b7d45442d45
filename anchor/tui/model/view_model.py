"""The immutable snapshot that screens are drawn from. A new one is built for each frame."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from anchor.tui.model.cluster import Cluster
from anchor.tui.model.rates import ClusterRates

if TYPE_CHECKING:
    import datetime as dt

    from anchor.tui.model.status import Event


@dataclass(frozen=True, slots=True)
class ViewModel:
    """The state at one instant. ``now`` is monotonic time and ``clock`` is wall-clock time."""

    now: float
    clock: dt.datetime
    cluster: Cluster = field(default_factory=Cluster)
    rates: ClusterRates = field(default_factory=ClusterRates)
    events: tuple[Event, ...] = ()
    """The events of all members, oldest first."""
    leader_since: float | None = None
    """When the leader last changed or was lost; None if that was before the dashboard started."""
    is_paused: bool = False
