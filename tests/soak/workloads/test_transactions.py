"""The soak's transactions, against the application on a node in this process."""

from __future__ import annotations

import json
import random

import pytest
from falcon.testing import TestClient

from anchor.api.app import create_app
from tests.soak.workloads.requests import KeyState, Request
from tests.soak.workloads.transactions import Transaction, transaction_of
from tests.support.api.stores import NodeStore, running_store
from tests.support.api.users import as_plain_node
from tests.support.cluster.http_connection import Certainty, Reply, parse_number
from tests.support.linearizability import Kind, Operation, Outcome
from tests.support.linearizability.revisions import check_revisions

pytestmark = pytest.mark.system

KEYS = ["a", "b", "c"]


@pytest.fixture
def store():
    with running_store() as running:
        yield running


def send(client: TestClient, transaction: Transaction) -> Reply:
    """Send a transaction and return the reply."""
    method, path, body = transaction.encoded
    response = client.simulate_request(method, path, body=body)
    revision = parse_number(response.headers["x-revision"])
    return Reply(Certainty.DECIDED, response.status_code, "", None, revision, response.content)


def draw_transaction(number: int, known: dict[str, KeyState], rng: random.Random) -> Transaction:
    """Draw a transaction on two keys, whose conditions may or may not hold."""
    parts: list[Request] = []
    for key in rng.sample(KEYS, 2):
        kind = rng.choice(list(Kind)) if parts else Kind.PUT
        value = f"{number}{key}" if kind is Kind.PUT else None
        expected = known[key].etag if key in known and rng.random() < 0.5 else None
        parts.append(Request(kind, key, value, expected, size_bytes=rng.choice((0, 9))))
    return transaction_of(parts, known, rng)


def test_transaction_history_is_linearizable_for_every_form_of_condition(store: NodeStore) -> None:
    client, rng = TestClient(create_app(as_plain_node(store))), random.Random(1)
    known: dict[str, KeyState] = {}
    history: list[Operation] = []
    for number in range(300):
        transaction = draw_transaction(number, known, rng)
        reply = send(client, transaction)
        operations = transaction.completed_operations(reply)
        assert operations is not None, reply
        history += [
            each._replace(began=number, ended=number + 0.5, transaction=f"{number}")
            for each in operations
        ]
        if rng.random() < 0.5:  # otherwise the client keeps outdated states
            known |= transaction.observed_states(reply)
    assert {operation.outcome for operation in history} == {Outcome.DONE, Outcome.REJECTED}
    assert check_revisions(history) is None
    rejected = next(each for each in history if each.outcome is Outcome.REJECTED)
    falsified = [
        each._replace(outcome=Outcome.DONE) if each.transaction == rejected.transaction else each
        for each in history
    ]
    assert check_revisions(falsified) is not None


@pytest.mark.parametrize("field", ["value", "mod_revision", "get"])
def test_self_contradicting_response_is_invalid(store: NodeStore, field: str) -> None:
    """The transaction reads back what it puts."""
    transaction = Transaction((Request(Kind.PUT, "a", "1"),), ())
    reply = send(TestClient(create_app(as_plain_node(store))), transaction)
    assert transaction.completed_operations(reply) is not None
    response = json.loads(reply.body)
    response["results"][1][field] = "other"
    assert (
        transaction.completed_operations(reply._replace(body=json.dumps(response).encode())) is None
    )
