"""Reads a key's earlier versions, going back one change at a time.

Each step reads the key as of the revision before its last change. That is cheap for the node,
however many other keys have been written since. Times and authors come from one query of the
log for each page.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from anchor.client import Compacted, Refused

if TYPE_CHECKING:
    from anchor.tui.model.client import DashboardClient, KeyVersion

PAGE_VERSIONS, PAGE_BYTES = 10, 1 << 20
"""The limits of one page, because values may be large and there may be thousands of versions."""


class PageEnd(enum.Enum):
    """Why a page ends. The values of ABSENT and COMPACTED are shown to the user."""

    MORE = "more"
    KNOWN = "what was read before"
    ABSENT = "there was no such key"
    COMPACTED = "history is compacted"


@dataclass(frozen=True, slots=True)
class HistoryPage:
    """Consecutive versions of a key, newest first."""

    versions: tuple[KeyVersion, ...]
    end: PageEnd


def read_versions_before(client: DashboardClient, key: bytes, changed_at: int) -> HistoryPage:
    """Read the versions before ``changed_at``; raises ClientError."""
    return _with_changes(client, key, _versions_before(client, key, changed_at, 0))


def _versions_before(
    client: DashboardClient, key: bytes, changed_at: int, known: int
) -> HistoryPage:
    versions: list[KeyVersion] = []
    read_bytes = 0
    while len(versions) < PAGE_VERSIONS and read_bytes < PAGE_BYTES:
        try:
            version = client.read_version(key, changed_at - 1)
        except Compacted:
            return HistoryPage(tuple(versions), PageEnd.COMPACTED)
        if version.revision == 0:
            return HistoryPage(tuple(versions), PageEnd.ABSENT)
        if version.revision <= known:
            return HistoryPage(tuple(versions), PageEnd.KNOWN)
        versions.append(version)
        read_bytes += version.size_bytes
        changed_at = version.revision
    return HistoryPage(tuple(versions), PageEnd.MORE)


def read_latest_versions(
    client: DashboardClient, key: bytes, now: KeyVersion | None, known: KeyVersion | None
) -> HistoryPage:
    """Read the current version and earlier ones, back to ``known``; raises ClientError.

    If ``now`` is None the key does not exist, and the revision of its deletion is read first.
    """
    present = now or client.read_version(key, client.browse(key, limit=1).revision)
    if known is not None and known.revision == present.revision:
        return HistoryPage((known,), PageEnd.KNOWN)
    if present.revision == 0:
        return HistoryPage((present,), PageEnd.ABSENT)
    known_revision = known.revision if known else 0
    if known_revision > present.revision:  # another cluster has replaced the old one
        known_revision = 0
    page = _versions_before(client, key, present.revision, known_revision)
    return _with_changes(client, key, HistoryPage((present, *page.versions), page.end))


def _with_changes(client: DashboardClient, key: bytes, page: HistoryPage) -> HistoryPage:
    """Add to each version the change that created it."""
    if not page.versions:
        return page
    try:
        log = client.log(key=key, until=page.versions[0].revision, limit=len(page.versions))
        changes = {change.revision: change for change in log}
    except Refused:  # for example, the changes were compacted
        return page
    versions = (replace(each, change=changes.get(each.revision)) for each in page.versions)
    return HistoryPage(tuple(versions), page.end)
