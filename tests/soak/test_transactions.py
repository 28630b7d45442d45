"""The soak's transactions, against the application with an in-memory store."""

from __future__ import annotations

import json
import random

import pytest
from falcon.testing import TestClient

from anchor.api.app import create_app
from tests.api.fakes import FakeStore
from tests.linearizability import Kind, Operation, Outcome
from tests.linearizability.revisions import check_revisions
from tests.soak.asking import Fate, Reply, number_in
from tests.soak.requests import Request, Seen
from tests.soak.transactions import Transaction, transaction_of

KEYS = ["a", "b", "c"]


def sent(client: TestClient, transaction: Transaction) -> Reply:
    """Send a transaction and return the reply."""
    method, path, body = transaction.sent
    answer = client.simulate_request(method, path, body=body)
    revision = number_in(answer.headers["x-revision"])
    return Reply(Fate.DECIDED, answer.status_code, "", None, revision, answer.content)


def drawn(number: int, known: dict[str, Seen], chance: random.Random) -> Transaction:
    """Draw a transaction on two keys, whose conditions may or may not hold."""
    parts: list[Request] = []
    for key in chance.sample(KEYS, 2):
        kind = chance.choice(list(Kind)) if parts else Kind.PUT
        value = f"{number}{key}" if kind is Kind.PUT else None
        expected = known[key].etag if key in known and chance.random() < 0.5 else None
        parts.append(Request(kind, key, value, expected, size_bytes=chance.choice((0, 9))))
    return transaction_of(parts, known, chance)


def test_one_order_explains_what_transactions_are_answered() -> None:
    client, chance = TestClient(create_app(FakeStore())), random.Random(1)
    known: dict[str, Seen] = {}
    history: list[Operation] = []
    for number in range(300):
        transaction = drawn(number, known, chance)
        reply = sent(client, transaction)
        told = transaction.on_announcement(reply)
        assert told is not None, reply
        history += [
            each._replace(began=number, ended=number + 0.5, together=f"{number}") for each in told
        ]
        if chance.random() < 0.5:  # otherwise the client keeps outdated states
            known |= transaction.seen(reply)
    assert {operation.outcome for operation in history} == {Outcome.DONE, Outcome.REFUSED}
    assert check_revisions(history) is None
    refused = next(each for each in history if each.outcome is Outcome.REFUSED)
    wrong = [
        each._replace(outcome=Outcome.DONE) if each.together == refused.together else each
        for each in history
    ]
    assert check_revisions(wrong) is not None


@pytest.mark.parametrize("wrong", ["value", "mod_revision", "get"])
def test_an_answer_that_contradicts_itself_is_none(wrong: str) -> None:
    """The transaction reads back what it puts."""
    transaction = Transaction((Request(Kind.PUT, "a", "1"),), ())
    reply = sent(TestClient(create_app(FakeStore())), transaction)
    assert transaction.on_announcement(reply) is not None
    answer = json.loads(reply.body)
    answer["results"][1][wrong] = "other"
    assert transaction.on_announcement(reply._replace(body=json.dumps(answer).encode())) is None
