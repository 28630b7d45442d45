"""The ``X-Revision`` header, and the check that the cluster supports revisions."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.node.store import ensure_revisions
from anchor.replica.errors import UpgradeInProgress

if TYPE_CHECKING:
    from anchor.node.store import Store


def require_revisions(store: Store, timeout_seconds: float) -> None:
    """Raise NodeError unless all members support revisions. On success this node has a revision."""
    if not ensure_revisions(store, timeout_seconds):
        raise UpgradeInProgress


def revision_header(revision: int) -> bytes:
    """Return the ``X-Revision`` header line, or b"" if there are no revisions yet."""
    return b"X-Revision: %d\r\n" % revision if revision else b""
