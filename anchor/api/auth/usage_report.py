"""Combines what all members have seen of each token (:mod:`anchor.security.token_usage`).

The promise is that a token in use never looks idle. So the result has ``known_since``, the time
from which no use can be missing. A member loses its observations when it restarts, takes them
along when it is removed, and makes none while authorization is off. While any member cannot
report, there is no such time.
"""

from __future__ import annotations

import time
from operator import itemgetter
from typing import TYPE_CHECKING

from anchor.event_loop.yielding import Yielder
from anchor.node.inspection import missing_members
from anchor.security.users import token_id

if TYPE_CHECKING:
    from collections.abc import Mapping

    from anchor.documents.users import TokenUsage
    from anchor.node.inspection import Document, Report
    from anchor.node.store import Store
    from anchor.security.access_policy import AccessPolicy

TOPIC = "tokens"
MAX_ADDRESSES = 3  # of one token's streams

_IS_OPEN = {"error": "open", "detail": "its authorization is off, so it ignores tokens"}


class UsageReporter:
    """Serves this node's report."""

    def __init__(self, store: Store, access: AccessPolicy) -> None:
        self._membership = store.admin.membership
        self._access = access
        self._observes_since = time.time()
        self._was_open = access.is_open
        store.state.access_change_callbacks.append(self._on_access_change)

    def _on_access_change(self) -> None:
        if self._was_open:
            self._observes_since = time.time()
        self._was_open = self._access.is_open

    def report(self, _parameters: Document) -> Document:
        """Return the tokens that were used on this node, by ID, and since when it can tell."""
        tokens, yielder = {}, Yielder()
        for token_hash, usage in list(self._access.token_usage.items()):
            if usage.used_at:
                tokens[token_id(token_hash)] = {
                    "time": usage.used_at,
                    "address": usage.address,
                    "streams": usage.streams.total(),
                    "stream_addresses": sorted(usage.streams)[:MAX_ADDRESSES],
                }
            yielder.maybe_yield()
        since = max(self._observes_since, self._membership.last_removal_time)
        return {"tokens": tokens, "since": since, "is_open": self._access.is_open}


class ClusterUsage:
    """The reports of all members. ``missing`` lists the members that cannot tell, and why."""

    def __init__(self, reports: list[Report]) -> None:
        documents = {each.member_id: each.document for each in reports if each.document}
        self._tokens = [document["tokens"] for document in documents.values()]
        self.missing: list[Mapping[str, object]] = [*missing_members(reports)]
        self.missing += [
            {"id": member_id, **_IS_OPEN}
            for member_id, document in documents.items()
            if document["is_open"]
        ]
        self._since = None if self.missing else max(each["since"] for each in documents.values())

    def describe(self, public_id: str, created: int) -> TokenUsage:
        """Return the field ``usage`` of a token that was created at this time."""
        seen = [tokens[public_id] for tokens in self._tokens if public_id in tokens]
        last = max(seen, key=itemgetter("time"), default=None)
        since = self._since
        if since and not last:
            since = max(since, created)
        addresses = {address for each in seen for address in each["stream_addresses"]}
        return {
            "last_used": last and int(last["time"]),
            "address": last and last["address"],
            "known_since": since and int(since),
            "watches": sum(each["streams"] for each in seen),
            "watch_addresses": sorted(addresses)[:MAX_ADDRESSES],
        }
