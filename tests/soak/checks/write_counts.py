"""Checks that each key's version matches the number of acknowledged writes.

A linearizability check only sees values that were read. A write that is overwritten first could be
lost or applied twice unnoticed, but the key's version counts every put since its creation.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from tests.support.linearizability import Kind, Operation, Outcome


class FinalEntry(NamedTuple):
    """A key's final metadata."""

    create_revision: int
    mod_revision: int
    version: int


def check_write_counts(
    history: Iterable[Operation], entries: Mapping[str, FinalEntry]
) -> list[str]:
    """Return a failure for each final entry whose version contradicts the history."""
    acknowledged: dict[str, list[int]] = {key: [] for key in entries}
    unknown = dict.fromkeys(entries, 0)
    for operation in history:
        if operation.kind is Kind.PUT and operation.key in entries:
            if operation.outcome is Outcome.UNKNOWN:
                unknown[operation.key] += 1
            elif operation.outcome is Outcome.DONE and operation.revision is not None:
                acknowledged[operation.key].append(operation.revision)
    failures = []
    for key, (created_at, changed_at, version) in entries.items():
        since = sum(created_at <= revision <= changed_at for revision in acknowledged[key])
        later = sum(revision > changed_at for revision in acknowledged[key])
        if later or not since <= version <= since + unknown[key]:
            failures.append(
                f"{key} was put {version} times from {created_at} to {changed_at}; "
                f"{since} were acknowledged, {unknown[key]} are in doubt, and {later} came later"
            )
    return failures
