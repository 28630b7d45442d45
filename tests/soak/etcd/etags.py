"""Maps revisions, which etcd clients see, to ETags, which native clients see.

Native puts and watch events report both numbers of a change. If no client saw both, because the
history was compacted, the operation loses its ETag or its condition.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from tests.soak.checks.watch_log import WatchLog
from tests.support.linearizability import Kind, Operation, Outcome


def etags_of(history: Iterable[Operation], logs: Iterable[WatchLog]) -> dict[int, int]:
    """Return the ETag of each revision for which it is known."""
    etags = {
        operation.revision: operation.etag
        for operation in history
        if operation.kind is Kind.PUT and operation.outcome is Outcome.DONE
        if operation.revision is not None and operation.etag is not None
    }
    for log in logs:
        for revision, events in log.revisions.items():
            for value in events.changes.values():
                if value is not None and value[1] is not None:
                    etags.setdefault(revision, value[1])
    return etags


def with_etags(history: Sequence[Operation], etags: Mapping[int, int]) -> list[Operation]:
    """Replace revisions with ETags in a history. Conditions occur only in transactions."""
    unresolved = {
        each.transaction for each in history if each.expected and each.expected not in etags
    }
    converted = []
    for operation in history:
        expected = operation.expected and etags.get(operation.expected)
        if operation.transaction in unresolved:
            if operation.outcome is Outcome.REJECTED:
                continue  # rejected for an unknown reason; its reads are still kept
            expected = None
        etag = None if operation.etag is None else etags.get(operation.etag)
        converted.append(operation._replace(expected=expected, etag=etag))
    return converted
