"""An exception's ``effect`` covers all attempts and all steps of its call."""

from __future__ import annotations

import pickle

import pytest

from anchor.api.http.responses import Problem
from anchor.cli.terminal.output import describe_error
from anchor.client import Client, ClientError, CommitUnknown, Effect, NoLeader, Refused
from anchor.replica.errors import NoUsers, Unauthenticated
from tests.support.client.fakes import Act, FakeNode, Reply
from tests.support.client.replies import json_reply

LINE = b'{"key":"k","value":""}\n'


def reply(status: int, code: str, effect: Effect = Effect.NONE, **extra: object) -> Reply:
    """Return the response that a node renders."""
    problem = Problem(status, code, "why", effect=effect)
    problem.extra = extra
    body = problem.to_response(None).body
    return Reply(status, body=body, headers={"Content-Type": "application/problem+json"})


def check(error: ClientError, effect: Effect) -> None:
    copy = pickle.loads(pickle.dumps(error))  # noqa: S301 - its own data
    assert (copy.effect, str(copy)) == (effect, str(error))
    assert [each for each in Effect if each.phrase() in str(error)] == [effect]
    assert "nothing" not in error.reason


def test_a_rejected_write_had_no_effect() -> None:
    with FakeNode(reply(507, "quota_exceeded")) as node, Client(node.endpoint) as client:
        with pytest.raises(Refused) as raised:
            client.put("k", "v")
        check(raised.value, Effect.NONE)


@pytest.mark.parametrize(
    "rejection",
    [reply(410, "session_expired"), reply(409, "sequence_gap")],
)
def test_a_rejected_retry_leaves_the_first_attempt_in_doubt(rejection: Reply) -> None:
    with FakeNode([Act.CLOSE, rejection]) as node, Client(node.endpoint) as client:
        with pytest.raises(CommitUnknown) as raised:
            client.put("k", "v")
        check(raised.value, Effect.UNKNOWN)


def test_a_retry_can_learn_that_a_transaction_was_applied() -> None:
    forgotten = reply(409, "sequence_forgotten", Effect.APPLIED)
    with FakeNode([Act.CLOSE, forgotten]) as node, Client(node.endpoint) as client:
        with pytest.raises(Refused) as raised:
            client.txn_json(b"{}")
        check(raised.value, Effect.APPLIED)
        assert describe_error(raised.value).startswith("failed: ")  # not "rejected"


def test_an_import_stays_partial_if_its_retry_does_nothing() -> None:
    stopped = reply(503, "no_leader", Effect.PARTIAL, lines_done=1)
    with FakeNode([stopped, reply(507, "quota_exceeded")]) as node, Client(node.endpoint) as client:
        with pytest.raises((NoLeader, Refused)) as raised:
            client.load(LINE)
        check(raised.value, Effect.PARTIAL)


def test_a_delete_by_prefix_that_fails_in_a_later_step_is_partial() -> None:
    first = json_reply({"deleted": 5, "revision": 2, "next": "k"})
    with FakeNode([first, reply(403, "forbidden")]) as node, Client(node.endpoint) as client:
        with pytest.raises(Refused) as raised:
            client.delete_prefix("k")
        check(raised.value, Effect.PARTIAL)


@pytest.mark.parametrize("cause", [NoUsers("see help etcd-tls"), Unauthenticated("bad token")])
def test_only_a_cluster_without_users_points_to_the_etcd_guide(cause: Unauthenticated) -> None:
    error = Refused(cause.code, str(cause), cause.status)
    error.details = cause.details
    assert ("etcd" in describe_error(error)) == isinstance(cause, NoUsers)
