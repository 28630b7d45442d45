"""``GET /events``: the node's event log, as a list, a long poll or a stream.

With ``wait``, the response is sent as soon as there is a new event. With ``Accept:
text/event-stream``, events are streamed as server-sent events (WHATWG HTML §9.2). Only the client's
position is stored, so a slow or reconnecting client gets the events that the node still retains.
"""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING

from anchor.api.http.query import seconds_of
from anchor.api.http.responses import bad_request
from anchor.api.net.subscribers import Listener, Listeners

if TYPE_CHECKING:
    from collections.abc import Sequence

    import falcon

    from anchor.api.store import Store
    from anchor.node.events import Event, Events

MAX_WAIT_SECONDS = 60.0
KEEP_ALIVE_SECONDS = 15.0  # an idle stream sends a comment, so that proxies keep it open
_NUMBER = re.compile(r"[0-9]{1,15}")


class Happenings:
    """``/events``."""

    def __init__(self, store: Store) -> None:
        self._events = store.events
        self.listeners = Listeners(store.events)

    def on_get(self, req: falcon.Request, resp: falcon.Response) -> None:
        """Return the events after ``since``: at once, within ``wait`` seconds, or as a stream."""
        since = _number_of(req.get_param("since", default="0"))
        wait = req.get_param("wait", default="0")
        seconds = min(seconds_of(wait.encode(), "wait"), MAX_WAIT_SECONDS)
        resp.set_header("Cache-Control", "no-store")
        resp.set_header("Vary", "Accept")
        if "text/event-stream" in (req.get_header("Accept") or ""):
            self._stream(req, resp, since)
            return
        found = self._events.after(since)
        if not found and seconds and req.method != "HEAD":
            with Listener(self.listeners, req.env) as listener:
                found = listener.await_after(since, seconds)
        resp.content_type = "application/json"
        content = {
            "events": [event.document() for event in found],
            "next": self._events.last_number,
        }
        resp.data = json.dumps(content).encode() + b"\n"

    def _stream(self, req: falcon.Request, resp: falcon.Response, since: int) -> None:
        resp.content_type = "text/event-stream"
        last_seen = req.get_header("Last-Event-ID") or ""  # sent by a reconnecting client
        if _NUMBER.fullmatch(last_seen):
            since = int(last_seen)
        if req.method == "HEAD":
            resp.stream = iter(())  # no stream at all would send Content-Length: 0
        else:
            resp.stream = EventStream(self._events, since, Listener(self.listeners, req.env))


class EventStream:
    """Yields server-sent events until the client disconnects."""

    def __init__(self, events: Events, since: int, listener: Listener) -> None:
        self._events = events
        self._last = since
        self._listener = listener
        self._begun = False

    def __iter__(self) -> EventStream:
        return self

    def __next__(self) -> bytes:
        """Return the retry delay and the backlog first, then new events or a keep-alive."""
        if not self._begun:
            self._begun = True
            return b"retry: 1000\n\n" + self._written(self._events.after(self._last))
        found = self._listener.await_after(self._last, KEEP_ALIVE_SECONDS)
        if not found and self._listener.is_done:
            raise StopIteration
        return self._written(found) or b":\n\n"

    def _written(self, found: Sequence[Event]) -> bytes:
        if found:
            self._last = found[-1].number
        return b"".join(
            b"id: %d\nevent: %s\ndata: %s\n\n"
            % (event.number, event.kind.encode(), json.dumps(event.document()).encode())
            for event in found
        )

    def close(self) -> None:
        self._listener.close()


def _number_of(text: str) -> int:
    """Parse an event number; raises Problem."""
    if not _NUMBER.fullmatch(text):
        raise bad_request("since is not a number")
    return int(text)
