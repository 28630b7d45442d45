"""``Client.events``."""

from __future__ import annotations

from anchor.client import Client
from tests.support.client.fakes import FakeNode, json_reply


def test_events_are_requested_from_the_given_node_with_since_and_wait() -> None:
    body = {"events": [{"number": 8, "kind": "node"}], "next": 8}
    with FakeNode(json_reply(body)) as node, FakeNode() as other:
        with Client([other.endpoint, node.endpoint]) as client:
            assert client.events(node.endpoint, 7, wait=2.5) == body
        assert not other.seen
    (seen,) = node.seen
    assert seen.target == "/events?since=7&wait=2.5"
