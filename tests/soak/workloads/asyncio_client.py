"""Runs the soak workloads through the asyncio client, which is under test along with the nodes.

The client retries, fails over, manages sessions and discovers members on its own. Its final result
must still be true.
"""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Mapping, Sequence
from typing import Any

from anchor.client import Change, ClientError, CommitUnknown, Compacted, Entry, Refused
from anchor.client.aio import Client
from anchor.client.core.retry import TimeBudget
from anchor.client.http.connections import Request, Response
from tests.soak.workloads.watchers import PAUSE_SECONDS, READ_TIMEOUT_SECONDS, Watcher
from tests.support.cluster.http_connection import (
    NOT_APPLIED_CODES,
    Certainty,
    Reply,
    Sendable,
    certainty_of,
    parse_number,
)
from tests.support.cluster.processes import NodeProcess


class AsyncioConnection:
    """An asyncio client that starts at ``node`` and knows all nodes, used as a connection."""

    def __init__(
        self, nodes: Sequence[NodeProcess], node: NodeProcess, timeout_seconds: float
    ) -> None:
        self.node = node
        self.is_open = True
        self._timeout_seconds = timeout_seconds
        self._loop = asyncio.new_event_loop()
        self._client = Client(endpoints_of(nodes, node), timeout=timeout_seconds)

    def send(self, sendable: Sendable, headers: Mapping[str, str]) -> Reply:
        """Send a request through the client and return the result that its caller would get."""
        method, path, body = sendable.encoded
        request = Request(method, path, body or None, headers)
        try:
            return _reply_of(self._loop.run_until_complete(self._settle(request)))
        except CommitUnknown:
            return Reply(Certainty.IN_DOUBT)
        except Refused as rejection:
            # An earlier attempt was applied, but its read results are no longer available.
            is_lost = rejection.code == "sequence_forgotten"
            certainty = Certainty.IN_DOUBT if is_lost else certainty_of(rejection.code)
            return Reply(
                certainty, rejection.status, rejection.code, body=rejection.detail.encode()
            )
        except ClientError:
            return Reply(Certainty.NOT_APPLIED)

    async def _settle(self, request: Request) -> Response:
        """Return the raw response, which has more fields than the client's public API."""
        settle = self._client._send if request.method == "GET" else self._client._send_write
        return await settle(request, TimeBudget.start(self._timeout_seconds, self._timeout_seconds))

    def close(self) -> None:
        """Close the client and its event loop."""
        if self.is_open:
            self.is_open = False
            self._loop.run_until_complete(self._client.close())
            self._loop.close()


def _reply_of(response: Response) -> Reply:
    etag, revision = (parse_number(response.headers.get(name)) for name in ("ETag", "X-Revision"))
    code = json.loads(response.body)["code"] if response.status >= 400 else ""
    return Reply(Certainty.DECIDED, response.status, code, etag, revision, response.body)


def endpoints_of(nodes: Sequence[NodeProcess], first: NodeProcess) -> list[str]:
    """Return the client endpoints of all nodes, starting with ``first``."""
    others = [each for each in nodes if each is not first]
    return [f"{each.host}:{each.http_port}" for each in (first, *others)]


class AsyncioWatcher(Watcher):
    """A watcher that leaves reconnecting and failover to the asyncio client."""

    def _watch_on(self, node: NodeProcess) -> None:
        try:
            asyncio.run(self._read_changes(endpoints_of(self._nodes, node)))
        except Compacted as compacted:
            self.log.skip_to(compacted.oldest_revision)
        except ClientError as error:
            if isinstance(error, Refused) and error.code not in NOT_APPLIED_CODES:
                self.failures.append(f"{self.name}, {node.node_id}: {error}")
            time.sleep(PAUSE_SECONDS)

    async def _read_changes(self, endpoints: list[str]) -> None:
        """Receive events for a while. The caller then resumes from the last revision."""
        log = self.log
        selector = {"prefix" if log.scope.is_prefix else "key": log.scope.key}
        async with Client(endpoints, timeout=READ_TIMEOUT_SECONDS) as client:
            watch = client.watch(
                **selector,  # type: ignore[arg-type]  # mypy matches it to every keyword parameter
                since=log.revision,
                previous=log.previous,
                on_quiet=lambda revision: log.receive({"revision": revision}, time.monotonic()),
            )
            async with watch:
                self.connections += 1
                try:
                    async with asyncio.timeout(min(self._draw_stay(), READ_TIMEOUT_SECONDS)):
                        async for change in watch:
                            log.receive(document_of(change), time.monotonic())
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
        document |= {"type": "put", **_fields_of(change.entry)}
    if change.previous is not None:
        document["previous"] = _fields_of(change.previous)
    return document | ({"more": True} if change.more else {})


def _fields_of(entry: Entry) -> dict[str, Any]:
    return {
        "value": entry.value.decode(),
        "mod_index": entry.mod_index,
        "version": entry.version,
        "create_revision": entry.create_revision,
        "mod_revision": entry.mod_revision,
    }
