"""``GET /events``: what has happened to this node, once or as it happens.

Whoever asks with ``wait`` is answered as soon as there is something new. With ``Accept:
text/event-stream`` the answer does not end (server-sent events, WHATWG HTML §9.2). Neither keeps
anything but its place: who is slow, or away for long, finds what the node still has.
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
KEEP_ALIVE_SECONDS = 15.0  # a stream with nothing to say says so, for proxies on the way
_NUMBER = re.compile(r"[0-9]{1,15}")


class Happenings:
    """``/events``."""

    def __init__(self, store: Store) -> None:
        self._events = store.events
        self.listeners = Listeners(store.events)

    def on_get(self, req: falcon.Request, resp: falcon.Response) -> None:
        """Tell what came after ``since``, now, within ``wait`` seconds, or for ever."""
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
        last_seen = req.get_header("Last-Event-ID") or ""  # of a client that is back
        if _NUMBER.fullmatch(last_seen):
            since = int(last_seen)
        if req.method == "HEAD":
            resp.stream = iter(())  # not none at all: that would have a length, of 0
        else:
            resp.stream = EventStream(self._events, since, Listener(self.listeners, req.env))


class EventStream:
    """Events as server-sent events, for as long as somebody takes them."""

    def __init__(self, events: Events, since: int, listener: Listener) -> None:
        self._events = events
        self._last = since
        self._listener = listener
        self._begun = False

    def __iter__(self) -> EventStream:
        return self

    def __next__(self) -> bytes:
        """Give what there is at first, if only a greeting; later what is new, or a sign of life."""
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
    """Read an event's number; raises a Problem."""
    if not _NUMBER.fullmatch(text):
        raise bad_request("since is not a number")
    return int(text)
