"""An application can catch every failure of a request with an exported class."""

from __future__ import annotations

import pickle

import pytest

import anchor.client
from anchor.client import BadCredentials, Client, ClientError, Refused, Unreachable
from tests.support.client.fakes import Act, FakeNode, Reply, problem

CALLS = [
    lambda client: client.ping(client.endpoints[0]),
    lambda client: client.status(client.endpoints[0]),
    lambda client: client.why_not_ready(client.endpoints[0]),
    lambda client: client.events(client.endpoints[0]),
    lambda client: client.members(),
    lambda client: client.remove("n2"),
    lambda client: client.get("k"),
    lambda client: client.put("k", "v"),
    lambda client: client.items(),
    lambda client: client.log(),
    lambda client: client.watch(),
    lambda client: client.config("app/"),
    lambda client: client.lock("l").acquire(),
    lambda client: client.election("e").leader(),
]


@pytest.mark.parametrize("act", [Act.CLOSE, Act.GARBAGE, Act.CUT_HEAD])
def test_broken_connection_raises_an_exported_error(act, virtual_sleep):
    with (
        FakeNode(lambda _: act) as node,
        Client(node.endpoint, timeout=0.05, sleep=virtual_sleep) as client,
    ):
        for call in CALLS:
            with pytest.raises(ClientError) as caught:
                call(client)
            assert caught.typename in anchor.client.__all__


def test_connection_broken_is_a_kind_of_unreachable(closed_endpoint):
    with Client(closed_endpoint) as client, pytest.raises(Unreachable) as caught:
        client.ping(closed_endpoint)
    assert caught.type is anchor.client.ConnectionBroken
    assert str(pickle.loads(pickle.dumps(caught.value))) == str(caught.value)  # noqa: S301


@pytest.mark.parametrize("reply", [Act.SERVE, problem(403, "forbidden"), Reply(502)])
@pytest.mark.usefixtures("long_discovery_timeout")
def test_any_response_shows_that_an_endpoint_works(reply):
    with FakeNode(lambda _: reply) as node, Client(node.endpoint) as client:
        assert client.ping(node.endpoint) is True


def test_check_that_was_never_sent_does_not_pass(closed_endpoint, tmp_path):
    with Client(closed_endpoint, ca=tmp_path / "missing") as client, pytest.raises(BadCredentials):
        client.ping(closed_endpoint)


def test_error_for_any_method_on_a_key_is_refused():
    with (
        FakeNode(problem(403, "forbidden")) as node,
        Client(node.endpoint) as client,
        pytest.raises(Refused, match="forbidden"),
    ):
        client.administer("POST", "/kv/k")
