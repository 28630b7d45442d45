"""Reads a prefix together with the instances that :mod:`anchor.conventions.floor` keeps.

Everything is read at one revision. Two mirrors would not do: if that of the records lagged, a
stopped instance would look lost.
"""

from __future__ import annotations

import os
from collections import defaultdict
from contextlib import contextmanager
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

from anchor.client.errors import Refused
from anchor.client.history.reader import log_reader
from anchor.conventions import floor, instances
from anchor.conventions.instance_states import HEALTHY, MAINTENANCE, state_prefix, states_of

if TYPE_CHECKING:
    from collections.abc import Iterator
    from fractions import Fraction

    from anchor.client.core.operations import Operations

MAX_EVENTS = 2000  # of one service
_EPOCH = datetime.fromtimestamp(0, UTC)  # stands for an unknown time


class Listing(dict[bytes, bytes]):
    """The ``stored`` values and those of the kept instances, by their names after the prefix."""

    def __init__(self, stored: dict[bytes, bytes], revision: int) -> None:
        super().__init__(stored)
        self.stored, self.revision = stored, revision
        self.shortages: dict[str, str] = {}  # a message for each service that is below the floor
        self.is_in_maintenance = False  # whether all instances are
        self.denial = ""  # a message if the records may not be read

    def news_since(self, previous: Listing | None) -> Iterator[str]:
        """Yield the messages that the previous listing did not have."""
        if previous is None:
            previous = Listing({}, 0)
        if self.denial and not previous.denial:
            yield self.denial
        for _, message in sorted(self.shortages.items() - previous.shortages.items()):
            yield message
        for service in sorted(previous.shortages.keys() - self.shortages.keys()):
            yield f"the service {service} has no failing or lost instance to keep any more"


@contextmanager
def if_permitted() -> Iterator[None]:
    """Leave the block if the user may not read its keys."""
    try:
        yield
    except Refused as error:
        if error.code != "forbidden":
            raise


async def read_listing(
    operations: Operations[Any], prefix: bytes, share: Fraction, revision: int | None = None
) -> Listing:
    """Read a prefix at a revision, or else at the current one. Raises ClientError."""
    keys, revision = await _read_keys(operations, prefix, revision)
    listing = Listing({key[len(prefix) :]: value for key, value in keys.items()}, revision)
    try:
        records, _ = await _read_keys(operations, state_prefix(prefix), revision)
    except Refused as error:
        if error.code != "forbidden":
            raise
        listing.denial = (
            f"the minimum of healthy instances does not apply to {os.fsdecode(prefix)!r}; "
            f"grant read access to {os.fsdecode(state_prefix(prefix))!r}, and restart"
        )
        return listing

    services = defaultdict(list)
    for each in states_of(keys | records, prefix):
        services[each.key.removesuffix(each.instance.id.encode())].append(each)
    found = {each.state for states in services.values() for each in states}
    listing.is_in_maintenance = found == {MAINTENANCE}
    for directory, states in services.items():
        if not floor.may_keep(states, share):
            continue
        events = await _read_events(operations, max(directory, prefix, key=len), revision)
        if kept := floor.kept_instances(states, events, share):
            for each in kept:
                since = each.instance.since or _EPOCH
                listing[each.key[len(prefix) :]] = instances.encode(each.instance, since)
            name, healthy = kept[0].instance.service, sum(each.state == HEALTHY for each in states)
            listing.shortages[name] = (
                f"less than {float(100 * share):g}% of the service {name} is healthy, so it lists "
                f"{healthy} healthy and {len(kept)} failing or lost instances"
            )
    return listing


async def _read_keys(
    operations: Operations[Any], prefix: bytes, revision: int | None
) -> tuple[dict[bytes, bytes], int]:
    reader, keys = operations.item_reader(prefix, revision), {}
    await reader.start()
    while (entry := await reader.next()) is not None:
        keys[entry.key] = entry.value
    return keys, reader.revision


async def _read_events(
    operations: Operations[Any], prefix: bytes, revision: int
) -> list[floor.Event]:
    call, events = operations.page_reads(None, None), []
    reader = log_reader(call, {"prefix": prefix}, None, revision, MAX_EVENTS, values=True)
    await reader.start()
    while (change := await reader.next()) is not None:
        is_update = change.entry is not None and change.entry.version > 1
        if not is_update and b"/" not in change.key[len(prefix) :]:
            time = (change.time or _EPOCH).timestamp()
            events.append(floor.Event(change.key, change.type == "put", time))
    return events
