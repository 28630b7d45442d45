"""All that screens are drawn from: one value, made anew for each drawing."""

from __future__ import annotations

from dataclasses import field
from typing import TYPE_CHECKING

from anchor.frozen import frozen
from anchor.tui.model.cluster import Cluster
from anchor.tui.model.rates import Traffic

if TYPE_CHECKING:
    import datetime as dt

    from anchor.tui.model.status import Event


@frozen
class Report:
    """What is known at one moment. ``now`` is on the monotonic clock, ``clock`` on the wall's."""

    now: float
    clock: dt.datetime
    cluster: Cluster = field(default_factory=Cluster)
    traffic: Traffic = field(default_factory=Traffic)
    events: tuple[Event, ...] = ()
    """Of all members, the newest last."""
    leader_since: float | None = None
    """Since when the leader leads, or since when there is none; None if it was so at the start."""
    has_paused: bool = False
