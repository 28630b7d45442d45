"""Lets a node give its part of the diagnostics to the member that collects them."""

from __future__ import annotations

import time
from functools import partial
from typing import TYPE_CHECKING

from anchor.conventions.points import Point
from anchor.diagnostics.report import TOPIC, Reporter
from anchor.diagnostics.short_history import describe_history
from anchor.node.consistency import Consistency
from anchor.replica.errors import NodeError

if TYPE_CHECKING:
    from collections.abc import Mapping

    from anchor.fsm import Compact
    from anchor.node.dependencies import NodeDependencies
    from anchor.node.diskspace.monitor import DiskSpaceMonitor
    from anchor.node.node import Node
    from anchor.node.store import Store
    from anchor.security.credentials import Credentials
    from anchor.settings import Settings


def register_topics(
    settings: Settings,
    credentials: Credentials | None,
    launch: Mapping[str, object],
    node: Node,
    deps: NodeDependencies,
) -> None:
    """``launch`` tells ``doctor`` how the node was started: see :mod:`anchor.cli.parse.launch`."""
    history = partial(describe_history, node, deps)
    reporter = Reporter(node, deps.transport, settings, credentials, launch, history)
    node.inspection.register(TOPIC, reporter)
    node.inspection.register("bench", lambda _: room(node.space, node.store, deps.history))


# --------------------------------------------------------------------- bench
# Reports how much a load test could write on this node before it does harm.

_AGE_MARGIN = 1.1  # a busy node's oldest change is always just about to be compacted


def room(space: DiskSpaceMonitor, store: Store, history: Compact) -> dict[str, int | None]:
    """Return the room on the disk, below the quota and in the history; None means no limit."""
    return {
        "disk_bytes": space.free_bytes - space.reserve_bytes,
        "quota_bytes": _quota_room(space),
        "history_bytes": history.kept_bytes,
        "revisions": _spare_revisions(store, history),
    }


def _quota_room(space: DiskSpaceMonitor) -> int | None:
    if not space.quota_bytes:
        return None
    return 0 if space.is_over_quota else space.quota_bytes - space.used_bytes


def _spare_revisions(store: Store, history: Compact) -> int | None:
    """Return the writes after which a quiet store starts to lose changes older than ``--history``.

    Such changes are kept only because they are among the most recent revisions.
    """
    retained = store.state.revision - store.state.compacted
    if not 0 < retained <= 2 * history.kept_revisions:
        return None
    try:
        oldest_ms = store.reads.resolve_point(
            Point(store.state.compacted + 1), Consistency.STALE, 1.0
        ).time_ms
    except NodeError:  # it was compacted just now
        return None
    if oldest_ms is not None and 1000 * time.time() - oldest_ms < _AGE_MARGIN * history.kept_ms:
        return None
    return max(0, history.kept_revisions - retained)
