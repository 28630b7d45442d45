"""Runs the soak workloads through the asyncio client, which is under test along with the nodes.

The client retries, fails over, manages sessions and discovers members on its own. Its final result
must still be true.
"""

from __future__ import annotations

import asyncio
import json
import time
from typing import TYPE_CHECKING, Any

from anchor.client import ClientError, CommitUnknown, Compacted, Refused
from anchor.client.aio import Client
from anchor.client.connections import Request
from anchor.client.core.retry import Span
from tests.soak.asking import HARMLESS, Fate, Reply, fate_of, number_in
from tests.soak.watchers import PAUSE_SECONDS, SILENCE_SECONDS, Watcher

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from anchor.client import Change, Entry
    from anchor.client.connections import Answer
    from tests.cluster.processes import NodeProcess
    from tests.soak.asking import Sendable


class Program:
    """An asyncio client that starts at ``node`` and knows all nodes, used as a connection."""

    def __init__(
        self, nodes: Sequence[NodeProcess], node: NodeProcess, patience_seconds: float
    ) -> None:
        self.node = node
        self.is_open = True
        self._seconds = patience_seconds
        self._loop = asyncio.new_event_loop()
        self._client = Client(endpoints_of(nodes, node), timeout=patience_seconds)

    def run(self, asked: Sendable, headers: Mapping[str, str]) -> Reply:
        """Send a request through the client and return the result that its caller would get."""
        method, path, body = asked.sent
        request = Request(method, path, body or None, headers)
        try:
            return _reply_of(self._loop.run_until_complete(self._settle(request)))
        except CommitUnknown:
            return Reply(Fate.IN_DOUBT)
        except Refused as refused:
            # An earlier attempt was applied, but its read results are no longer available.
            is_lost = refused.code == "sequence_forgotten"
            fate = Fate.IN_DOUBT if is_lost else fate_of(refused.code)
            return Reply(fate, refused.status, refused.code, body=refused.detail.encode())
        except ClientError:
            return Reply(Fate.NOTHING_DONE)

    async def _settle(self, request: Request) -> Answer:
        """Return the raw response, which has more fields than the client's public API."""
        settle = self._client._settle if request.method == "GET" else self._client._settle_write
        return await settle(request, Span.of(self._seconds, self._seconds))

    def close(self) -> None:
        """Close the client and its event loop."""
        if self.is_open:
            self.is_open = False
            self._loop.run_until_complete(self._client.close())
            self._loop.close()


def _reply_of(answer: Answer) -> Reply:
    etag, revision = (number_in(answer.headers.get(name)) for name in ("ETag", "X-Revision"))
    code = json.loads(answer.body)["code"] if answer.status >= 400 else ""
    return Reply(Fate.DECIDED, answer.status, code, etag, revision, answer.body)


def endpoints_of(nodes: Sequence[NodeProcess], first: NodeProcess) -> list[str]:
    """Return the client endpoints of all nodes, starting with ``first``."""
    others = [each for each in nodes if each is not first]
    return [f"{each.host}:{each.http_port}" for each in (first, *others)]


class ProgramWatcher(Watcher):
    """A watcher that leaves reconnecting and failover to the asyncio client."""

    def _follow_at(self, node: NodeProcess) -> None:
        try:
            asyncio.run(self._listen_to(endpoints_of(self._nodes, node)))
        except Compacted as compacted:
            self.following.skip_to(compacted.oldest_revision)
        except ClientError as error:
            if isinstance(error, Refused) and error.code not in HARMLESS:
                self.wrong.append(f"{self.name}, {node.node_id}: {error}")
            time.sleep(PAUSE_SECONDS)

    async def _listen_to(self, endpoints: list[str]) -> None:
        """Receive events for a while. The caller then resumes from the last revision."""
        following = self.following
        where = {"prefix" if following.scope.is_prefix else "key": following.scope.key}
        async with Client(endpoints, timeout=SILENCE_SECONDS) as client:
            watch = client.watch(
                **where,  # type: ignore[arg-type]  # mypy matches it to every keyword parameter
                since=following.revision,
                previous=following.previous,
                on_quiet=lambda revision: following.hear({"revision": revision}, time.monotonic()),
            )
            async with watch:
                self.connections += 1
                try:
                    async with asyncio.timeout(min(self._draw_stay(), SILENCE_SECONDS)):
                        async for change in watch:
                            following.hear(document_of(change), time.monotonic())
                            if self._is_done:
                                return
                except TimeoutError:
                    return


def document_of(change: Change) -> dict[str, Any]:
    """Convert a change to the JSON of a native watch event."""
    document: dict[str, Any] = {"revision": change.revision, "key": change.key.decode()}
    if change.entry is None:
        document["type"] = "expire" if change.expired else "delete"
    else:
        document |= {"type": "put", **_held_in(change.entry)}
    if change.previous is not None:
        document["previous"] = _held_in(change.previous)
    return document | ({"more": True} if change.more else {})


def _held_in(entry: Entry) -> dict[str, Any]:
    return {
        "value": entry.value.decode(),
        "mod_index": entry.mod_index,
        "version": entry.version,
        "create_revision": entry.create_revision,
        "mod_revision": entry.mod_revision,
    }
