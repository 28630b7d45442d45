"""The errors of ``/v3``, as the real gateway renders them, have their right effect."""

from __future__ import annotations

from http.client import HTTPMessage
from unittest.mock import Mock

import pytest
from falcon.testing import TestClient

from anchor.api.app import create_app
from anchor.client import Client, CommitUnknown, Effect, Refused
from anchor.client.editing import save_edit
from anchor.client.http.connections import Request, Response
from anchor.client.http.responses import TryAgain, check_response
from anchor.etcd.error_mapping import (
    _STATUS_BY_ERROR,
    denial_to_etcd_error,
    error_after_write,
    to_etcd_error,
)
from anchor.etcd.errors import Code, EtcdError
from anchor.node.membership.protocol_version import below_base_message
from anchor.replica import errors
from tests.etcd.gateway.recording_service import RecordingService
from tests.support.api.stores import running_store
from tests.support.api.users import as_plain_node
from tests.support.client.fakes import FakeNode, Reply
from tests.support.client.replies import json_reply
from tests.support.cluster.processes import running_cluster

TXN = "/v3/kv/txn"
LOOK_LIKE_UNKNOWN = {errors.RequestTimeout, errors.ReadFailed}  # etcd has no error for them


@pytest.fixture(scope="module")
def render():
    """Return a function that gives the gateway's response to a call that fails with an error."""
    service = RecordingService()
    with running_store() as store:
        gateway = TestClient(create_app(as_plain_node(store), etcd=service))

        def respond(error, path=TXN):
            service.error = error
            result = gateway.simulate_post(path, body="{}")
            headers = {"Content-Type": result.headers["Content-Type"]}
            return Reply(result.status_code, result.content, headers)

        yield respond


def error_of(reply, path=TXN):
    headers = HTTPMessage()
    headers["Content-Type"] = reply.headers["Content-Type"]
    with pytest.raises((Refused, TryAgain)) as raised:
        check_response(Request("POST", path, b"{}"), Response(reply.status, headers, reply.body))
    error = raised.value
    if isinstance(error, TryAgain):
        assert error.outcome_unknown == (error.error.effect is not Effect.NONE)
        error = error.error
    assert "proxy" not in str(error)
    assert [each for each in Effect if each.phrase() in str(error)] == [error.effect]
    return error


@pytest.mark.parametrize("kind", [*_STATUS_BY_ERROR, errors.StalledWrite, errors.InvalidWrite])
@pytest.mark.parametrize("path", [TXN, "/v3beta/kv/put", "/v3/lease/keepalive"])
def test_each_error_of_a_node_keeps_its_effect(render, kind, path):
    reply = render(to_etcd_error(kind.__new__(kind)), path)
    expected = Effect.UNKNOWN if kind in LOOK_LIKE_UNKNOWN else kind.effect
    assert error_of(reply, path).effect is expected


@pytest.mark.parametrize("code", sorted({*Code} - {Code.OK}))
def test_the_code_decides_for_any_other_message(render, code):
    in_doubt = {"CANCELLED", "UNKNOWN", "DEADLINE_EXCEEDED", "ABORTED", "INTERNAL", "UNAVAILABLE"}
    error = error_of(render(EtcdError(code, "why")))
    assert error.effect is (Effect.UNKNOWN if code.name in in_doubt else Effect.NONE)


@pytest.mark.parametrize("effect", [Effect.PARTIAL, Effect.APPLIED])
def test_a_failure_after_the_write_says_what_was_applied(render, effect):
    assert error_of(render(error_after_write(effect))).effect is effect


@pytest.mark.parametrize("detail", [(), (below_base_message(Mock(protocol_version=6)),)])
def test_a_write_that_awaits_an_upgrade_had_no_effect(render, detail):
    error = error_of(render(to_etcd_error(errors.UpgradeInProgress(*detail))))
    assert (error.code, error.effect) == ("upgrade_in_progress", Effect.NONE)


def test_a_bug_in_the_node_leaves_the_write_in_doubt(render):
    assert error_of(render(ZeroDivisionError())).effect is Effect.UNKNOWN


@pytest.mark.parametrize(
    ("cause", "code"),
    [(errors.Forbidden("no"), "forbidden"), (errors.Unauthenticated("no"), "unauthenticated")],
)
@pytest.mark.parametrize("token", [None, b"token"])
def test_a_denial_has_the_code_of_the_http_api_and_no_effect(render, cause, code, token):
    error = error_of(render(denial_to_etcd_error(cause, token)))
    assert (error.code, error.effect) == (code, Effect.NONE)


def test_an_error_in_the_format_of_the_http_api_is_not_taken_for_a_proxy(render):
    error = error_of(render(errors.QuotaExceeded("full")))
    assert (error.code, error.effect) == ("quota_exceeded", Effect.NONE)


@pytest.mark.blocking
def test_an_edit_is_repeated_without_a_leader_but_not_after_a_timeout(render):
    numbers = {"create_index": 1, "mod_index": 1, "version": 1}
    entry = {"key": "k", "key_encoding": "utf-8", "value": "1", **numbers}
    entry["ends"] = {"session": "1", "seconds_left": 9}
    causes = errors.NoLeader("none"), errors.CommitUnknown("late")
    replies = [json_reply(entry), *(render(to_etcd_error(each)) for each in causes)]
    with FakeNode(replies) as node, Client(node.endpoint, sleep=lambda _: None) as client:
        with pytest.raises(CommitUnknown, match="request timed out"):
            save_edit(client, b"k", b"1", b"2")
        assert [each.target for each in node.seen] == ["/kv/k", TXN, TXN]


@pytest.mark.system
@pytest.mark.blocking
def test_a_write_that_times_out_in_a_real_cluster_is_in_doubt(tmp_path):
    flags = "--request-timeout=5s", "--election-timeout=20s"
    with running_cluster(tmp_path, 2, *flags) as cluster:
        cluster.wait_until_caught_up()
        leader = cluster.leader()
        with Client(leader.url, timeout=60) as client:
            with pytest.raises(Refused, match="lease not found") as rejected:
                client.administer("POST", "/v3/kv/put", {"key": "aw==", "lease": 7})
            next(each for each in cluster.nodes if each is not leader).pause()
            with pytest.raises(CommitUnknown, match="request timed out") as timed_out:
                client.administer("POST", "/v3/kv/put", {"key": "aw=="})
    assert (rejected.value.effect, timed_out.value.effect) == (Effect.NONE, Effect.UNKNOWN)
