"""Checks the names of an ``import`` against the keys that the store already has.

Only permanent keys count, and only those that the user may read, so that a token that may only
write can still import.
"""

from __future__ import annotations

import os
from bisect import bisect_right
from itertools import batched
from typing import TYPE_CHECKING

from anchor.cli.planned_writes.clashes import CLASH_SWITCH, describe, new_nestings, parents
from anchor.cli.planned_writes.coordination import unless_denied
from anchor.client import internal
from anchor.client.entries import page_of
from anchor.client.partial_listing import page_request
from anchor.conventions.defaults import MAX_KEY_BYTES
from anchor.conventions.effects import Effect
from anchor.conventions.text import printable
from anchor.formats.keys import Keys
from anchor.formats.typed_values import without_placeholders
from anchor.reports.lines import show_key

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from collections.abc import Set as AbstractSet

    from anchor.cli.importer.readers import ImportSource
    from anchor.cli.parse.actions import RunSubcommand
    from anchor.cli.planned_writes.clashes import Clash
    from anchor.client import Client

_GROUP_KEYS = 50_000  # bounds the memory for a file that is imported as a stream


class ImportConflictError(Exception):
    """The input is valid, but the store's keys would not be what it says, or not be usable."""

    def __init__(self, cause: str, advice: str) -> None:
        super().__init__(f"{Effect.NONE.explain(cause, 'imported')}; {advice}")


def check_skipped_paths(client: Client, paths: Iterable[bytes]) -> None:
    """Raise ImportConflictError if a path that gave no value has a key, or a key below it."""
    keys = set(paths)
    if stale := next(_stored_keys(client, keys, directories=keys), None):
        raise ImportConflictError(
            f"{printable(show_key(stale), 100)} would keep its old value, because its path leads "
            "to no file inside the directory",
            "replace the link with a copy of its target, or remove the link or the key",
        )


def check_clashes(
    client: Client,
    request: RunSubcommand,
    content: ImportSource,
    written: Iterable[bytes],
    deleted: AbstractSet[bytes] = frozenset(),
) -> None:
    """Raise ImportConflictError if a name below the prefix would newly be a value and a directory.

    An export passes, because whatever a store holds must be restorable.
    """
    if content.is_export or CLASH_SWITCH.flag in request.switches:
        return
    prefix = os.fsencode(request.options.get("prefix", ""))
    for group in map(set, batched(written, _GROUP_KEYS, strict=False)):
        above = {each for key in group for each in parents(key) if len(each) > len(prefix)}
        before = set(_stored_keys(client, group | above, directories=group))
        before.update(_stored_keys(client, set(), directories=(above & before) - group))
        before = {each for each in before if not each.endswith(b"/")}  # Consul's folders
        intended = group if content.is_table else set()
        clashes = [
            each
            for each in new_nestings(intended, before, (before - deleted) | group)
            if len(each.name) > len(prefix) and not _fills_placeholder(client, request, each)
        ]
        if clashes:
            raise ImportConflictError(
                f"{describe(clashes)}, which sync cannot write",
                f"rename one, or delete the old key, or pass {CLASH_SWITCH.flag} to have both",
            )


def _fills_placeholder(client: Client, request: RunSubcommand, clash: Clash) -> bool:
    """Return whether the value is one such as ``{}``, which ``sync --typed`` then leaves out."""
    if "--typed" in request.switches:
        with unless_denied():
            keys = Keys({b"": {clash.name: client.get(clash.name) or b"", clash.other: b""}})
            return clash.name not in without_placeholders(keys).keys
    return False


def _stored_keys(client: Client, keys: set[bytes], directories: set[bytes]) -> Iterator[bytes]:
    """Yield those of the keys that exist, and the keys below the directories.

    Each page starts at the next key of interest, so a few names need a few requests in any store.
    """
    if not (keys or directories):
        return

    def is_below(key: bytes) -> bool:
        return not directories.isdisjoint(parents(key))

    may_read = internal.read_permission(client)
    starts = sorted(filter(may_read, keys | {each + b"/" for each in directories}))
    prefix = (os.path.commonprefix(starts) or b"")[:MAX_KEY_BYTES]  # noqa: RUF071 - not paths
    after: bytes | None = b""
    with unless_denied():  # The user's permissions may be unknown.
        while after is not None:
            if not is_below(after):
                if (index := bisect_right(starts, after)) == len(starts):
                    return
                after = max(after, _shortly_before(starts[index]))
            listing = page_request(
                "/kv", "linearizable", prefix=prefix, after=after, readable=b"true"
            )
            page = page_of(internal.call(client, listing))
            for entry in page.entries:
                is_permanent = entry.seconds_left is None and not entry.session
                if is_permanent and (entry.key in keys or is_below(entry.key)):
                    yield entry.key
            after = page.next


def _shortly_before(key: bytes) -> bytes:
    end = bytes([key[-1] - 1, 0xFF]) if key[-1] else b""
    return (key[:-1] + end)[:MAX_KEY_BYTES]
