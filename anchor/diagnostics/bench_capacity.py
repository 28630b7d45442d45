"""Reports how much a load test could write on this node before it does harm."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from anchor.conventions.points import Point
from anchor.node.consistency import Consistency
from anchor.replica.errors import NodeError

if TYPE_CHECKING:
    from anchor.fsm import Compact
    from anchor.node.diskspace.monitor import DiskSpaceMonitor
    from anchor.node.store import Store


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
