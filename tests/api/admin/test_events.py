"""``/events`` as a list, a long poll and a stream."""

from __future__ import annotations

import json
import socket
from functools import partial
from typing import Any

import gevent
import pytest
from falcon.testing import Result, TestClient

from anchor.api.admin import events as events_of_the_api
from anchor.api.admin.events import EventStream
from anchor.api.admin.events import get_events as serve_events
from anchor.api.app import create_app
from anchor.api.net import subscribers
from anchor.api.net.subscribers import Subscriber, Subscribers
from anchor.node.events import Events
from anchor.node.node import Node
from anchor.security.permissions import ALL_PERMISSIONS
from tests.support.api.stores import NodeStore
from tests.support.api.users import as_plain_node


@pytest.fixture
def store(shared_node: Node) -> NodeStore:
    """Return a store with two events."""
    store = NodeStore(shared_node)
    store.admin.events = Events()
    store.admin.events.emit("node", "started")
    store.admin.events.emit("election", "became leader of term 3", term=3)
    return store


@pytest.fixture
def client(store: NodeStore) -> TestClient:
    return TestClient(create_app(as_plain_node(store)))


def get_events(client: TestClient, **query: object) -> dict[str, Any]:
    """Request ``/events`` and return the JSON response."""
    response: Result = client.simulate_get("/events", params=query, headers={"Host": "h"})
    assert response.status_code == 200
    document: dict[str, Any] = response.json
    return document


def test_since_returns_later_events_and_next_continues_from_them(
    client: TestClient, store: NodeStore
) -> None:
    document = get_events(client)
    assert [event["message"] for event in document["events"]] == [
        "started",
        "became leader of term 3",
    ]
    assert document["events"][1]["term"] == 3
    assert (
        get_events(client, since=document["events"][0]["number"])["events"]
        == document["events"][1:]
    )
    assert get_events(client, since=document["next"]) == {"events": [], "next": document["next"]}
    store.admin.events.emit("disk", "full")
    assert len(get_events(client, since=document["next"], wait=10)["events"]) == 1


def test_a_long_poll_returns_as_soon_as_there_is_an_event(
    client: TestClient, store: NodeStore
) -> None:
    long_poll = gevent.spawn(get_events, client, since=store.admin.events.last_number, wait=60)
    gevent.idle()
    assert not long_poll.ready()
    store.admin.events.emit("disk", "full")
    with gevent.Timeout(5):
        assert [event["message"] for event in long_poll.get()["events"]] == ["full"]


@pytest.mark.parametrize(
    "query", ["since=x", "since=-1", "wait=soon", "wait=", "since=", "since=" + "9" * 30]
)
def test_a_malformed_number_is_rejected(client: TestClient, query: str) -> None:
    response = client.simulate_get("/events", query_string=query, headers={"Host": "h"})
    assert (response.status_code, response.json["code"]) == (400, "bad_request")


def test_a_stream_sends_backlog_keepalives_and_new_events_until_the_node_stops(
    store: NodeStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(events_of_the_api, "KEEP_ALIVE_SECONDS", 0.001)
    first = store.admin.events.after(0)[0].number
    stream = EventStream(
        store.admin.events,
        first,
        Subscriber(Subscribers(store.admin.events, lambda: ALL_PERMISSIONS), {}),
    )
    greeting, _, event = next(stream).decode().partition("\n\n")
    assert greeting.startswith("retry: ")
    number, kind, document = event.splitlines()[:3]
    assert (number, kind) == (f"id: {first + 1}", "event: election")
    assert json.loads(document.removeprefix("data: "))["message"] == "became leader of term 3"
    assert next(stream) == b":\n\n"
    store.admin.events.emit("disk", "full")
    assert b'"full"' in next(stream)
    store.admin.events.end()
    assert list(stream) == []


def test_a_stream_resumes_from_last_event_id(client: TestClient, store: NodeStore) -> None:
    store.admin.events.end()
    headers = {"Host": "h", "Accept": "text/event-stream"}
    assert client.simulate_get("/events", headers=headers).text.count("data: ") == 2
    headers["Last-Event-ID"] = str(store.admin.events.last_number - 1)
    response = client.simulate_get("/events", headers=headers)
    assert response.headers["content-type"] == "text/event-stream"
    assert response.text.count("data: ") == 1


def test_the_number_of_waiting_clients_is_limited(
    client: TestClient, store: NodeStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Requests that do not wait are still served, and a finished wait frees its slot."""
    monkeypatch.setattr(subscribers, "MAX_SUBSCRIBERS", 1)
    last = store.admin.events.last_number
    waiting = gevent.spawn(get_events, client, since=last, wait=60)
    gevent.idle()
    for headers, wait in (({"Accept": "text/event-stream"}, 0), ({}, 9)):
        response = client.simulate_get(
            "/events", params={"since": last, "wait": wait}, headers={"Host": "h", **headers}
        )
        assert (response.status_code, response.json["code"]) == (503, "overloaded")
    assert get_events(client, since=last)["events"] == []
    store.admin.events.emit("node", "hello")
    with gevent.Timeout(5):
        waiting.get()
    store.admin.events.end()
    assert get_events(client, since=store.admin.events.last_number, wait=9)["events"] == []


@pytest.mark.parametrize("accept", ["application/json", "text/event-stream"])
def test_a_disconnect_frees_the_slot(
    store: NodeStore, monkeypatch: pytest.MonkeyPatch, accept: str
) -> None:
    monkeypatch.setattr(subscribers, "DISCONNECT_POLL_SECONDS", 0.01)
    app, waiting = (
        create_app(as_plain_node(store)),
        subscribers.Subscribers(store.admin.events, lambda: ALL_PERMISSIONS),
    )
    app._router.endpoints["/events"]["GET"] = partial(serve_events, waiting)
    ours, theirs = socket.socketpair()
    with ours, theirs:
        listening = gevent.spawn(
            TestClient(app).simulate_get,
            "/events",
            params={"since": store.admin.events.last_number, "wait": 60},
            headers={"Host": "h", "Accept": accept},
            extras={"gunicorn.socket": ours},
        )
        theirs.send(b"GET ")  # a pipelined request, which must stay unread
        gevent.sleep(0.05)
        assert (waiting.count, listening.ready()) == (1, False)
        assert ours.recv(4) == b"GET "
        theirs.close()
        with gevent.Timeout(5):
            assert listening.get().status_code == 200
    assert waiting.count == 0


def test_head_does_not_wait(client: TestClient) -> None:
    headers = {"Host": "h", "Accept": "text/event-stream"}
    assert client.simulate_head("/events", headers=headers).status_code == 200
    assert client.simulate_head("/events?wait=60", headers={"Host": "h"}).status_code == 200
