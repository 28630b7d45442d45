"""Reads a prefix together with the instances that :mod:`anchor.conventions.floor` keeps.

Everything is read at one revision. Two mirrors would not do: if that of the records lagged, a
stopped instance would look lost.

The other services of the same root are read only while an address that they may hold is in use
without a healthy instance. A reader must then also watch ``Listing.other_prefixes``.
"""

from __future__ import annotations

import os
from collections import defaultdict
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

from anchor.client.errors import Refused
from anchor.client.history.reader import log_reader
from anchor.client.http.connections import Request
from anchor.client.http.responses import read_grants_in
from anchor.conventions import floor, instances
from anchor.conventions.instance_states import (
    HEALTHY,
    MAINTENANCE,
    instance_key,
    parse_record,
    state_prefix,
    states_of,
)

if TYPE_CHECKING:
    from collections.abc import Iterator
    from fractions import Fraction

    from anchor.client.config.snapshot import ConfigUpdate
    from anchor.client.core.operations import Operations
    from anchor.conventions.instance_states import InstanceState

MAX_EVENTS = 2000  # of one prefix
_EPOCH = datetime.fromtimestamp(0, UTC)  # stands for an unknown time


class Listing(dict[bytes, bytes]):
    """The ``stored`` values and those of the kept instances, by their names after the prefix."""

    def __init__(self, stored: dict[bytes, bytes], revision: int) -> None:
        super().__init__(stored)
        self.stored, self.revision = stored, revision
        self.shortages: dict[str, str] = {}  # a message for each service that is below the floor
        self.has_floor = True  # False if the user may not read the records
        self.is_in_maintenance = False  # whether all instances are
        self.has_taken_address = False  # whether an earlier list may lead to another service
        self.warnings: set[str] = set()
        # The addresses that were looked up among the other services, and the prefixes of those.
        self.addresses: set[str] = set()
        self.other_prefixes: set[bytes] = set()

    def depends_on(self, prefix: bytes, update: ConfigUpdate[bytes]) -> bool:
        """Return whether an update of one of the ``other_prefixes`` may change this listing."""
        return bool(self.addresses) and any(
            _address_in(prefix + name, keys[name]) in self.addresses
            for name in map(_describing_name, update.changed)
            for keys in (update.previous, update.current)
            if name in keys
        )

    def news_since(self, previous: Listing | None) -> Iterator[str]:
        """Yield the messages that the previous listing did not have."""
        if previous is None:
            previous = Listing({}, 0)
        yield from sorted(self.warnings - previous.warnings)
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
        listing.warnings.add(
            f"the minimum of healthy instances does not apply to {os.fsdecode(prefix)!r}; "
            f"grant read access to {os.fsdecode(state_prefix(prefix))!r}, and restart"
        )
        listing.has_floor = False
        return listing

    services = defaultdict(list)
    for each in states_of(keys | records, prefix):
        services[each.key.removesuffix(each.instance.id.encode())].append(each)
    found = {each.state for states in services.values() for each in states}
    listing.is_in_maintenance = found == {MAINTENANCE}
    others = _OtherServices(operations, listing)
    for directory, states in services.items():
        if not floor.may_keep(states, share):
            continue
        events = await _read_events(operations, max(directory, prefix, key=len), revision)
        if not floor.kept_instances(states, events, share):
            continue
        usable = [each for each in states if not await others.have_taken(each)]
        if kept := floor.kept_instances(usable, events, share):
            for each in kept:
                since = each.instance.since or _EPOCH
                listing[each.key[len(prefix) :]] = instances.encode(each.instance, since)
            name, healthy = kept[0].instance.service, sum(each.state == HEALTHY for each in states)
            listing.shortages[name] = (
                f"less than {float(100 * share):g}% of the service {name} is healthy, so it lists "
                f"{healthy} healthy and {len(kept)} failing or lost instances"
            )
    return listing


async def check_last_addresses(
    operations: Operations[Any], prefix: bytes, listing: Listing
) -> None:
    """Record in an empty listing whether the list before it now leads to another service.

    Only a reader that would keep that list needs this. Raises ClientError.
    """
    events, others = [], _OtherServices(operations, listing)
    with suppress(Refused):  # The history may be compacted or denied.
        events = await _read_events(operations, prefix, listing.revision)
    for each in floor.last_departures(events):
        if floor.is_reused(each, *await others.look_up(each.key, each.address)):
            others.report_taken(each.key, each.address)


class _OtherServices:
    """Looks up addresses among the services of a root, and records the results in a listing."""

    def __init__(self, operations: Operations[Any], listing: Listing) -> None:
        self._operations, self._listing = operations, listing
        self._roots: set[bytes] = set()  # those that have been read
        self._states: dict[str, list[InstanceState]] = defaultdict(list)  # by address
        self._events: dict[str, list[floor.Event]] = defaultdict(list)

    async def have_taken(self, state: InstanceState) -> bool:
        address = state.instance.address
        if state.is_fallback and floor.is_taken(state, *await self.look_up(state.key, address)):
            self.report_taken(state.key, address)
            return True
        return False

    def report_taken(self, key: bytes, address: str) -> None:
        service = os.fsdecode(key.split(b"/")[-2])
        self._listing.has_taken_address = True
        self._listing.warnings.add(
            f"the service {service} does not keep {address}, which another service has registered"
        )

    async def look_up(
        self, key: bytes, address: str
    ) -> tuple[list[InstanceState], list[floor.Event]]:
        root = b"".join(part + b"/" for part in key.split(b"/")[:-2])
        if root not in self._roots:
            self._roots.add(root)
            await self._read(root)
        self._listing.addresses.add(address)
        return self._states[address], self._events[address]

    async def _read(self, root: bytes) -> None:
        operations, listing, keys = self._operations, self._listing, {}
        for whole in (root, state_prefix(root)):
            parts = await _read_permitted(operations, whole, listing.revision)
            if whole not in parts and listing.has_floor:  # Otherwise it has a warning already.
                listing.warnings.add(
                    "an address that is kept may belong to another service by now; to detect that, "
                    f"grant read access to {os.fsdecode(root)!r} and "
                    f"{os.fsdecode(state_prefix(root))!r}"
                )
            listing.other_prefixes.update(parts)
            for prefix, found in parts.items():
                keys.update(found)
                if whole == root:
                    for event in await _read_events(operations, prefix, listing.revision, root):
                        self._events[event.address].append(event)
        for state in states_of(keys, root):
            self._states[state.instance.address].append(state)


def _describing_name(name: bytes) -> bytes:
    """Return the name of the key that has the address, because a standby key is empty."""
    return name.removesuffix(b"standby") + b"record" if name.endswith(b"/standby") else name


def _address_in(key: bytes, value: bytes) -> str:
    """Return the address in the value of an instance's key or of a record, or else ""."""
    if (owner := instance_key(key)) and (record := parse_record(owner, value)):
        return record.instance.address
    with suppress(ValueError):
        return instances.parse(key, value).address
    return ""


async def _read_permitted(
    operations: Operations[Any], prefix: bytes, revision: int
) -> dict[bytes, dict[bytes, bytes]]:
    """Return the keys of a prefix, or else those of each part of it that the user may read."""
    try:
        return {prefix: (await _read_keys(operations, prefix, revision))[0]}
    except Refused as error:
        if error.code != "forbidden":
            raise
    response = await operations.page_reads(None, None)(Request("GET", "/whoami"))
    _, granted = read_grants_in(response)
    parts = {each for each in granted if each.startswith(prefix)}
    return {each: (await _read_keys(operations, each, revision))[0] for each in parts}


async def _read_keys(
    operations: Operations[Any], prefix: bytes, revision: int | None
) -> tuple[dict[bytes, bytes], int]:
    reader, keys = operations.item_reader(prefix, revision), {}
    await reader.start()
    while (entry := await reader.next()) is not None:
        keys[entry.key] = entry.value
    return keys, reader.revision


async def _read_events(
    operations: Operations[Any], prefix: bytes, revision: int, root: bytes | None = None
) -> list[floor.Event]:
    """Return the last events of one service, or those of any service of a ``root``."""
    depth = prefix.count(b"/") if root is None else root.count(b"/") + 1
    call, events = operations.page_reads(None, None), []
    reader = log_reader(call, {"prefix": prefix}, None, revision, MAX_EVENTS, values=True)
    await reader.start()
    while (change := await reader.next()) is not None:
        is_update = change.entry is not None and change.entry.version > 1
        if not is_update and change.key.count(b"/") == depth:
            time, entry = (change.time or _EPOCH).timestamp(), change.entry or change.previous
            address = _address_in(change.key, entry.value) if entry else ""
            is_created = change.type == "put"
            events.append(floor.Event(change.key, is_created, time, change.revision, address))
    return events
