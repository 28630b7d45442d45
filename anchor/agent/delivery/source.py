"""Reads the keys of several prefixes at one revision, and reports when they change."""

from __future__ import annotations

import os
import re
import time
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import TYPE_CHECKING

from anchor.agent.delivery.single_key import KeyWatch, read_key, single_key_of
from anchor.client import Refused, internal
from anchor.client.config.blocking import Config
from anchor.client.discovery.listing import (
    Listing,
    check_last_addresses,
    if_permitted,
    read_listing,
)
from anchor.client.sync_io import run_sync
from anchor.conventions.instance_states import state_prefix
from anchor.conventions.jobs import parse_job
from anchor.conventions.rollouts import digest_of
from anchor.conventions.text import is_encrypted, printable
from anchor.formats.keys import Keys

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
    from fractions import Fraction

    from anchor.client import Client, ClientError, Entry, HistoryChange
    from anchor.client.config.snapshot import ConfigUpdate

# It ends with the ID of a session or a lease. A shorter ID was chosen, and may name a setting.
_LOCK_KEY = re.compile(rb"/[0-9a-f]{12,16}(?:\.limit=[0-9]+)?\Z")


@dataclass(frozen=True)
class Input(Keys):
    """The keys of each prefix at one revision."""

    revision: int
    prefixes: Mapping[bytes, Mapping[bytes, bytes]]
    is_past: bool = field(default=False, compare=False)  # whether it was read from the history
    lock_keys: frozenset[bytes] = frozenset()  # those that expire, and have the name of one

    @cached_property
    def digests(self) -> dict[str, str]:
        """For each prefix, a digest of its stored names and values, which no floor changes."""
        return {
            os.fsdecode(prefix): digest_of(keys.stored if isinstance(keys, Listing) else keys)
            for prefix, keys in self.prefixes.items()
        }

    @cached_property
    def settings(self) -> Input:
        """The keys that may become variables: all except locks and the records of jobs.

        Files in other formats get everything, because services that register through etcd's API
        have keys like those of locks. ``digests`` cover everything too, as on the nodes.
        """

        def is_setting(key: bytes, value: bytes) -> bool:
            return key not in self.lock_keys and not parse_job(key, value, revision=0, now_ms=0)

        prefixes = {
            prefix: {
                name: value for name, value in keys.items() if is_setting(prefix + name, value)
            }
            for prefix, keys in self.prefixes.items()
        }
        return replace(self, prefixes=prefixes)

    @cached_property
    def encrypted_names(self) -> list[bytes]:
        """The relative names whose values are encrypted, and not overridden by a later prefix."""
        return [name for name, value in self.keys.items() if is_encrypted(value)]

    @property
    def listings(self) -> list[Listing]:
        """The keys of each prefix if they were read with a floor, and otherwise nothing."""
        return [each for each in self.prefixes.values() if isinstance(each, Listing)]

    @property
    def may_be_empty(self) -> bool:
        """Whether an empty list of instances is better than the last one.

        It is if an operator has taken all out, or if another service has taken an address.
        """
        listings = self.listings
        is_in_maintenance = bool(listings) and all(each.is_in_maintenance for each in listings)
        return is_in_maintenance or any(each.has_taken_address for each in listings)

    @property
    def empty_prefixes(self) -> set[bytes]:
        """The prefixes that have no keys."""
        return {prefix for prefix, keys in self.prefixes.items() if not keys}


def warn_of_empty(keys: Input, previous: Input | None, warn: Callable[[str], object]) -> None:
    """Name each prefix that is empty at the start, or has become so."""
    known = previous.empty_prefixes if previous else set()
    state = "has lost all its keys" if previous else "has no keys"
    consequence = ", so only the other prefixes give values" if keys.keys else ""
    for prefix in sorted(keys.empty_prefixes - known):
        if not single_key_of(prefix):  # A missing key is an error.
            warn(f"the prefix '{printable(os.fsdecode(prefix), 200)}' {state}{consequence}")


def warn_of_floor(keys: Input, previous: Input | None, warn: Callable[[str], object]) -> None:
    """Say when a floor begins or ceases to keep instances, or cannot be applied."""
    for prefix, listing in keys.prefixes.items():
        if isinstance(listing, Listing):
            before = previous and previous.prefixes[prefix]
            for message in listing.news_since(before if isinstance(before, Listing) else None):
                warn(message)


def read_log(
    client: Client, prefix: bytes, until: int, *, since: int | None = None, limit: int | None = None
) -> Iterator[HistoryChange]:
    """Return the changes of a prefix or a single key, as ``Client.log`` does."""
    key = single_key_of(prefix)
    return client.log(b"" if key else prefix, key=key, since=since, until=until, limit=limit)


def read_entries(
    client: Client, prefix: bytes, revision: int | None
) -> tuple[Iterable[Entry], int]:
    """Return the entries of a prefix or a single key, and their revision. Raises ClientError."""
    if key := single_key_of(prefix):
        return read_key(client, key, revision)
    items = client.items(prefix, revision=revision)
    return items, items.revision


def last_changes(client: Client, prefixes: Sequence[bytes], revision: int) -> list[HistoryChange]:
    """Return each prefix's last retained change up to a revision. Raises ClientError."""
    return [each for prefix in prefixes for each in read_log(client, prefix, revision, limit=1)]


def read_input(
    client: Client,
    prefixes: Sequence[bytes],
    revision: int | None = None,
    min_healthy: Fraction | None = None,
) -> Input:
    """Read the prefixes at a revision, or else at the current one. Raises ClientError."""
    found: dict[bytes, Mapping[bytes, bytes]] = {}
    lock_keys: set[bytes] = set()
    is_past = revision is not None
    for prefix in prefixes:
        found.pop(prefix, None)  # The last mention of a prefix counts.
        if min_healthy:
            operations = internal.operations_of(client)
            listing = run_sync(read_listing(operations, prefix, min_healthy, revision))
            if not (listing or listing.has_taken_address):  # ``sync`` would keep its last file.
                run_sync(check_last_addresses(operations, prefix, listing))
            found[prefix], revision = listing, listing.revision
        else:
            entries, revision = read_entries(client, prefix, revision)
            found[prefix] = values = {}
            for entry in entries:
                values[entry.key[len(prefix) :]] = entry.value
                if entry.expires and _LOCK_KEY.search(entry.key):
                    lock_keys.add(entry.key)
    return Input(revision or 0, found, is_past, frozenset(lock_keys))


class Source:
    """Mirrors the prefixes from the first ``read`` on. The callbacks run in other threads."""

    def __init__(
        self,
        client: Client,
        prefixes: Sequence[bytes],
        on_change: Callable[[], object],
        on_error: Callable[[ClientError], object],
        min_healthy: Fraction | None = None,
    ) -> None:
        self.prefixes = prefixes
        self._client = client
        self._on_change = on_change
        self._on_error = on_error
        self._mirrors: list[Config[bytes]] = []
        self._watch: KeyWatch | None = None
        self._last: Input | None = None
        self._min_healthy = min_healthy
        self._unopened_records = [*{*map(state_prefix, prefixes)}] if min_healthy else []
        self._floor_mirrors: dict[bytes, Config[bytes]] = {}  # of the records and other services
        self._is_outdated = False  # whether a mirror has changed since the floor was read

    def read(self) -> Input:
        """Return the newest keys that are known. Raises ClientError."""
        if key := single_key_of(self.prefixes[0]):
            return self._read_single(key)
        for prefix in self.prefixes[len(self._mirrors) :]:
            self._mirrors.append(self._open(prefix))
        if self._min_healthy:
            return self._read_with_floor()
        snapshots = [mirror.snapshot() for mirror in self._mirrors]
        mirrored = dict(zip(self.prefixes, snapshots, strict=True))
        if len(snapshots) == 1:
            expiring = (self.prefixes[0] + name for name in internal.expiring_names(snapshots[0]))
            lock_keys = frozenset(filter(_LOCK_KEY.search, expiring))
            return Input(snapshots[0].revision, mirrored, lock_keys=lock_keys)
        # Each mirror is at a revision of its own, so they only tell whether anything has changed.
        if self._last is None or self._last.prefixes != mirrored:
            self._last = read_input(self._client, self.prefixes)
        return self._last

    def _read_single(self, key: bytes) -> Input:
        """Read from the cluster, because a mirror needs access to a whole prefix."""
        keys = read_input(self._client, self.prefixes)
        if not (self._watch and self._watch.covers(keys.revision)):
            self.close()
            self._watch = KeyWatch(self._client, key, keys.revision, self._on_change)
        return keys

    def _read_with_floor(self) -> Input:
        while self._unopened_records:
            prefix = self._unopened_records[-1]
            with if_permitted():
                self._floor_mirrors[prefix] = self._open(prefix)
            self._unopened_records.pop()
        if self._is_outdated:
            self._last, self._is_outdated = None, False  # A read that fails is repeated.
        while self._last is None:
            keys = read_input(self._client, self.prefixes, min_healthy=self._min_healthy)
            others = {prefix for each in keys.listings for prefix in each.other_prefixes}
            unwatched = others - {*self.prefixes, *self._floor_mirrors}
            for prefix in unwatched:  # It may have changed meanwhile, so the read is repeated.
                self._floor_mirrors[prefix] = self._open(prefix, is_other=True)
            self._last = None if unwatched else keys
        return self._last

    def _open(self, prefix: bytes, *, is_other: bool = False) -> Config[bytes]:
        def on_change(update: ConfigUpdate[bytes]) -> None:
            last = self._last if is_other else None
            if last and not any(each.depends_on(prefix, update) for each in last.listings):
                return
            self._is_outdated = True
            self._on_change()

        client = self._client  # Its ``config`` would decrypt the values.
        operations, credentials = internal.operations_of(client), internal.credentials_of(client)
        return Config(operations, credentials, prefix, on_change, self._on_error)

    def has_changed_within(self, seconds: float) -> bool:
        """Return whether the last change may be this recent, by our clock. Raises ClientError."""
        revision, since = self.read().revision, time.time() - seconds
        try:
            changes = last_changes(self._client, self.prefixes, revision)
        except Refused:
            return True
        return any(each.time and each.time.timestamp() > since for each in changes)

    def close(self) -> None:
        """Stop mirroring."""
        if self._watch:
            self._watch.close()
        for mirror in (*self._mirrors, *self._floor_mirrors.values()):
            mirror.close()
