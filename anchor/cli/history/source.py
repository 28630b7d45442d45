"""Where ``log`` and ``export`` get their data."""

from __future__ import annotations

import os
from dataclasses import dataclass
from typing import TYPE_CHECKING, Protocol
from urllib.parse import urlencode

from anchor.cli.errors import print_note
from anchor.client.connections import Request
from anchor.client.download import open_download

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client, HistoryChange
    from anchor.client.history.points import Point

RESTRICTED_NOTE = "only the keys that you may read are shown"


@dataclass(frozen=True, slots=True)
class LogQuery:
    """The changes after ``since`` and up to ``until``, or only the newest ``limit`` of them."""

    prefix: bytes
    is_exact: bool = False
    """Whether ``prefix`` is one whole key."""
    since: Point | None = None
    until: Point | None = None
    limit: int | None = None
    with_values: bool = False


class Source(Protocol):
    """A store with a history."""

    def log(self, query: LogQuery) -> Iterable[HistoryChange]:
        """Yield the changes, ordered by revision and key."""

    def export(self, prefix: bytes, at: Point | None) -> Iterable[bytes]:
        """Yield the keys that do not expire as JSON lines, in chunks of any size."""


class ClusterSource:
    """A running cluster. Its methods raise ClientError."""

    def __init__(self, client: Client, consistency: str) -> None:
        self._client = client
        self._consistency = consistency

    def log(self, query: LogQuery) -> Iterable[HistoryChange]:
        """Yield the changes to the keys that the user may read."""
        changes = self._client.log(
            b"" if query.is_exact else query.prefix,
            key=query.prefix if query.is_exact else None,
            since=query.since,
            until=query.until,
            limit=query.limit,
            values=query.with_values,
            readable=not query.is_exact,
            consistency=self._consistency,
        )
        if changes.restricted:
            print_note(RESTRICTED_NOTE)
        return changes

    def export(self, prefix: bytes, at: Point | None) -> Iterator[bytes]:
        """Yield one node's export."""
        # Released servers export at a revision, but cannot resolve a point.
        revision = at and (at.revision or revision_of(self._client, at, self._consistency))
        parameters = {"prefix": prefix, "revision": revision}
        query = urlencode({name: value for name, value in parameters.items() if value})
        headers = {"Accept": "application/x-ndjson", "X-Consistency": self._consistency}
        request = Request("GET", f"/kv?{query}" if query else "/kv", headers=headers)
        with open_download(self._client, request) as download:
            while chunk := download.read(1 << 16):
                yield chunk


def prefix_of(plan: RunSubcommand) -> bytes:
    """Return the optional PREFIX operand."""
    return os.fsencode("".join(plan.operands))


def revision_of(client: Client, at: Point | None, consistency: str) -> int | None:
    """Return the revision of a point, if there is one."""
    return None if at is None else client.revision_at(at, consistency=consistency)
