"""Whether this cluster counts its changes, which all that is about revisions needs."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.etcd.store import counts_revisions
from anchor.replica.errors import UpgradeInProgress

if TYPE_CHECKING:
    from anchor.api.store import Store


def check_history(store: Store, timeout_seconds: float) -> None:
    """Raise a NodeError if a member of the cluster knows no revisions, or nobody can tell.

    Afterwards this node has one.
    """
    if not counts_revisions(store, timeout_seconds):
        raise UpgradeInProgress


def revision_line(revision: int) -> bytes:
    """Give the line of an answer's head that says its revision; nothing while there are none."""
    return b"X-Revision: %d\r\n" % revision if revision else b""
