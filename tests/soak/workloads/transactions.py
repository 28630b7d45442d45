"""Transactions, and their conversion to history operations."""

from __future__ import annotations

import json
import random
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from tests.soak.workloads.requests import ABSENT, KeyState, Request
from tests.support.cluster.http_connection import Reply
from tests.support.linearizability import Kind, Operation, Outcome

Comparison = dict[str, object]
ZERO_IF_ABSENT = ("version", "create_revision", "mod_revision", "mod_index")


class Transaction(NamedTuple):
    """Atomic operations on distinct keys, at least one of which is a write.

    Any part, including a read, can have a condition. If a condition fails, all keys are read
    instead. With ``is_negated``, the condition is inverted and the operations are in the ``else``
    branch.
    """

    parts: tuple[Request, ...]
    conditions: tuple[Comparison, ...]
    is_negated: bool = False

    @property
    def encoded(self) -> tuple[str, str, bytes]:
        """Method, path and body."""
        main, otherwise = self._main_branch, [{"get": part.key} for part in self.parts]
        then, instead = (otherwise, main) if self.is_negated else (main, otherwise)
        document = {"if": self.conditions, "then": then, "else": instead}
        return "POST", "/txn", json.dumps(document).encode()

    @property
    def _main_branch(self) -> list[dict[str, str]]:
        """The operations, followed by a read of each put key to get its ETag."""
        puts = [part for part in self.parts if part.kind is Kind.PUT]
        return [*map(operation_of, self.parts), *({"get": put.key} for put in puts)]

    @property
    def headers(self) -> Mapping[str, str]:
        """No headers: the conditions are in the body."""
        return {}

    def operations(self) -> list[Operation]:
        """Return the writes. The reads are only recorded with the response."""
        return [
            operation._replace(transaction="all")
            for part in self.parts
            if part.kind is not Kind.GET
            for operation in part.operations()
        ]

    def completed_operations(self, reply: Reply) -> list[Operation] | None:
        """Return the operations with their outcomes, or None if the reply is invalid."""
        response = json.loads(reply.body) if reply.status == 200 else {}
        if response.get("revision", 0) != reply.revision:
            return None
        is_done = response["succeeded"] is not self.is_negated
        done = self._main_branch if is_done else [{"get": part.key} for part in self.parts]
        if [kind_and_key(each) for each in response["results"]] != [
            kind_and_key(each) for each in done
        ]:
            return None
        states = states_in(response["results"])
        conditions = {part.key: part.expected for part in self.parts if part.kind is Kind.GET}
        operations = []
        for write in self.operations():
            outcome, etag = Outcome.DONE if is_done else Outcome.REJECTED, None
            if is_done and write.kind is Kind.PUT:
                read = states.pop(write.key)
                etag = read.etag
                if (read.value or "").rstrip() != write.value or read.revision != reply.revision:
                    return None
            operations.append(write._replace(outcome=outcome, etag=etag))
        for key, (etag, value, _) in states.items():
            read_value = None if value is None else value.rstrip()
            operations.append(
                Operation(
                    "", Kind.GET, key, 0.0, outcome=Outcome.DONE, value=read_value,
                    etag=etag or None, expected=conditions.get(key), transaction="all",
                )
            )  # fmt: skip
        return [operation._replace(revision=reply.revision) for operation in operations]

    def observed_states(self, reply: Reply) -> Mapping[str, KeyState]:
        """Return the key states that a valid reply reveals."""
        return dict.fromkeys((part.key for part in self.parts), ABSENT) | states_in(
            json.loads(reply.body)["results"]
        )


def operation_of(part: Request) -> dict[str, str]:
    """Encode one part as a transaction operation."""
    content = {"value": part.content} if part.kind is Kind.PUT else {}
    return {part.kind.value: part.key, **content}


def kind_and_key(operation: Mapping[str, object]) -> list[tuple[str, object]]:
    """Return the kind and key of an operation or a result."""
    return [(kind.value, operation[kind.value]) for kind in Kind if kind.value in operation]


def states_in(results: Iterable[Mapping[str, Any]]) -> dict[str, KeyState]:
    """Return the key states in a transaction's read results."""
    return {
        result["get"]: ABSENT
        if result["value"] is None
        else KeyState(result["mod_index"], result["value"], result["mod_revision"])
        for result in results
        if "get" in result
    }


def transaction_of(
    parts: Sequence[Request], known: Mapping[str, KeyState], rng: random.Random
) -> Transaction:
    """Build a transaction, choosing randomly among equivalent forms of its conditions."""
    conditions = [
        condition
        for part in parts
        if part.expected is not None
        for condition in conditions_on(part.key, known[part.key], rng)
    ]
    if len(conditions) == 1 and "value" not in conditions[0] and rng.random() < 0.3:
        ((target, number),) = [each for each in conditions[0].items() if each[0] != "key"]
        negated = {"key": conditions[0]["key"], target: {"!=": number}}
        return Transaction(tuple(parts), (negated,), is_negated=True)
    return Transaction(tuple(parts), tuple(conditions))


def conditions_on(key: str, state: KeyState, rng: random.Random) -> list[Comparison]:
    """Return conditions that the key is unchanged: by number, by value, or by two bounds."""
    if not state.etag:
        return [{"key": key, rng.choice(ZERO_IF_ABSENT): 0}]
    forms: list[list[Comparison]] = [
        [{"key": key, "mod_index": state.etag}],
        [
            {"key": key, "mod_index": {">": state.etag - 1}},
            {"key": key, "mod_index": {"<": state.etag + 1}},
        ],
    ]
    if state.revision is not None:
        forms.append([{"key": key, "mod_revision": state.revision}])
    if state.value is not None:
        forms.append([{"key": key, "value": state.value}])
    return rng.choice(forms)
