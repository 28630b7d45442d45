"""``GET /events``: the node's event log, as a list, a long poll or a stream.

With ``wait``, the response is sent as soon as there is a new event. With ``Accept:
text/event-stream``, events are streamed as server-sent events (WHATWG HTML §9.2). Only the client's
position is stored, so a slow or reconnecting client gets the events that the node still retains.
"""

from __future__ import annotations

import json
import re
from contextlib import closing
from typing import TYPE_CHECKING

from anchor.api.http.responses import bad_request, json_response, send
from anchor.api.http.target import parse_duration
from anchor.api.net.subscribers import Subscriber, Subscribers
from anchor.event_loop.request_trace import note_long_wait

if TYPE_CHECKING:
    from collections.abc import Sequence

    import falcon

    from anchor.node.events import Event, Events

MAX_WAIT_SECONDS = 60.0
KEEP_ALIVE_SECONDS = 15.0  # an idle stream sends a comment, so that proxies keep it open
_NUMBER = re.compile(r"[0-9]{1,15}")


def get_events(subscribers: Subscribers, req: falcon.Request, resp: falcon.Response) -> None:
    """Return the events after ``since``: at once, within ``wait`` seconds, or as a stream."""
    since_text = req.get_param("since", default="0")
    if not _NUMBER.fullmatch(since_text):
        raise bad_request("since is not a number")
    since = int(since_text)
    wait = req.get_param("wait", default="0")
    seconds = min(parse_duration(wait.encode(), "wait"), MAX_WAIT_SECONDS)
    note_long_wait()
    resp.set_header("Cache-Control", "no-store")
    resp.set_header("Vary", "Accept")
    if "text/event-stream" in (req.get_header("Accept") or ""):
        _stream(subscribers, req, resp, since)
        return
    new_events = subscribers.events.after(since)
    if not new_events and seconds and req.method != "HEAD":
        with closing(Subscriber(subscribers, req.env)) as subscriber:
            new_events = subscriber.await_after(since, seconds)
    events = [event.to_json() for event in new_events]
    send(json_response({"events": events, "next": subscribers.events.last_number}), resp)


def _stream(
    subscribers: Subscribers, req: falcon.Request, resp: falcon.Response, since: int
) -> None:
    resp.content_type = "text/event-stream"
    last_seen = req.get_header("Last-Event-ID") or ""  # sent by a reconnecting client
    if _NUMBER.fullmatch(last_seen):
        since = int(last_seen)
    if req.method == "HEAD":
        resp.stream = iter(())  # no stream at all would send Content-Length: 0
    else:
        resp.stream = EventStream(subscribers.events, since, Subscriber(subscribers, req.env))


class EventStream:
    """Yields server-sent events until the client disconnects."""

    def __init__(self, events: Events, since: int, subscriber: Subscriber) -> None:
        self._events = events
        self._last_number = since
        self._subscriber = subscriber
        self._started = False

    def __iter__(self) -> EventStream:
        return self

    def __next__(self) -> bytes:
        """Return the retry delay and the backlog first, then new events or a keep-alive."""
        if not self._started:
            self._started = True
            return b"retry: 1000\n\n" + self._encode(self._events.after(self._last_number))
        new_events = self._subscriber.await_after(self._last_number, KEEP_ALIVE_SECONDS)
        if not new_events and self._subscriber.is_done:
            raise StopIteration
        return self._encode(new_events) or b":\n\n"

    def _encode(self, new_events: Sequence[Event]) -> bytes:
        if new_events:
            self._last_number = new_events[-1].number
        return b"".join(
            b"id: %d\nevent: %s\ndata: %s\n\n"
            % (event.number, event.kind.encode(), json.dumps(event.to_json()).encode())
            for event in new_events
        )

    def close(self) -> None:
        self._subscriber.close()
