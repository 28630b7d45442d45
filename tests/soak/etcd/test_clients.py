"""The soak's etcd clients accept a correct store and detect faulty ones."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import cast

import pytest
from google.protobuf.message import Message

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import EtcdError
from tests.soak.etcd.clients import EtcdClient
from tests.soak.etcd.etags import with_etags
from tests.soak.workloads.keys import Keys
from tests.support.api.stores import NodeStore, running_store
from tests.support.api.users import plain_service
from tests.support.cluster.etcd_connections import CALLS, EtcdApi, EtcdResult, certainty_of
from tests.support.cluster.http_connection import Certainty
from tests.support.cluster.processes import NodeProcess
from tests.support.etcd.nodes import materialize
from tests.support.linearizability import Kind, Operation, Outcome
from tests.support.linearizability.checker import check
from tests.support.linearizability.revisions import check_revisions

pytestmark = pytest.mark.system

METHODS = {
    pb.RangeRequest: "range",
    pb.PutRequest: "put",
    pb.DeleteRangeRequest: "delete_range",
    pb.TxnRequest: "txn",
}


@pytest.fixture
def store():
    with running_store() as running:
        yield running


class MemoryApi:
    """An etcd API and its only connection, backed by a node in this process."""

    node = cast("NodeProcess", SimpleNamespace(node_id="memory"))
    is_open = True

    def __init__(self, store: NodeStore) -> None:
        self.store = store
        self._service = plain_service(self.store)

    def connect(self, _node: NodeProcess, _timeout_seconds: float) -> MemoryApi:
        """Return the only connection."""
        return self

    def call(self, request: Message) -> EtcdResult:
        """Execute the request immediately."""
        try:
            result = getattr(self._service, METHODS[type(request)])(request)
            response = materialize(CALLS[type(request)].response_type, result)
            return EtcdResult(Certainty.DECIDED, response)
        except EtcdError as error:
            return EtcdResult(certainty_of(error.code.name), None, error.code.name, error.text)

    def close(self) -> None:
        """Do nothing."""


def history_of(memory: MemoryApi, steps: int = 250) -> tuple[list[Operation], list[str]]:
    """Run three clients in turn and return their history and all failures."""
    keys, api = Keys("k"), cast("EtcdApi", memory)
    clients = [
        EtcdClient(f"c{number}", [memory.node], keys, api, ("linearizable",)) for number in range(3)
    ]
    for _ in range(steps):
        for client in clients:
            client._step()  # as its thread does
    etags = {revision: 2 * revision for revision in range(memory.store.state.revision + 1)}
    history = [each for client in clients for each in with_etags(client.history, etags)]
    stale = [each for client in clients for each in with_etags(client.stale, etags)]
    violations = [*check(history), check_revisions([*history, *stale])]
    failures = [str(each) for each in violations if each is not None]
    return history, failures + [message for client in clients for message in client.failures]


def test_history_of_a_correct_store_is_linearizable(store: NodeStore) -> None:
    """It covers puts, deletes, ranges, and successful and failed transactions."""
    history, failures = history_of(MemoryApi(store))
    assert failures == []
    assert {each.kind for each in history} == set(Kind)
    assert {each.outcome for each in history} == {Outcome.DONE, Outcome.REJECTED}


class FalseErrors(MemoryApi):
    """Applies some writes but reports that it did not."""

    def call(self, request: Message) -> EtcdResult:
        """Report an error for every tenth revision."""
        result = super().call(request)
        if isinstance(request, pb.PutRequest) and result.response.header.revision % 10 == 0:
            return EtcdResult(
                Certainty.NOT_APPLIED, None, "RESOURCE_EXHAUSTED", "too many requests"
            )
        return result


class StaleReads(MemoryApi):
    """Serves stale reads."""

    def call(self, request: Message) -> EtcdResult:
        """Read at the previous revision."""
        if isinstance(request, pb.RangeRequest) and self.store.state.revision > 2:
            request.revision = self.store.state.revision - 1
            result = super().call(request)
            result.response.header.revision = request.revision
            return result
        return super().call(request)


class IgnoredConditions(MemoryApi):
    """Ignores the conditions of transactions."""

    def call(self, request: Message) -> EtcdResult:
        """Drop the comparisons."""
        if isinstance(request, pb.TxnRequest):
            request.ClearField("compare")
        return super().call(request)


class RetryableErrors(MemoryApi):
    """Returns a status on which etcd's client would resend a write."""

    def call(self, request: Message) -> EtcdResult:
        """Fail every put."""
        if isinstance(request, pb.PutRequest):
            return EtcdResult(certainty_of("DEADLINE_EXCEEDED"), None, "DEADLINE_EXCEEDED", "")
        return super().call(request)


@pytest.mark.parametrize(
    ("fault", "message"),
    [
        (FalseErrors, "nothing explains revision"),
        (StaleReads, "had already got revision"),
        (IgnoredConditions, "nothing explains revision"),
        (RetryableErrors, "DEADLINE_EXCEEDED"),
    ],
)
def test_faulty_store_is_detected(
    store: NodeStore, fault: Callable[[NodeStore], MemoryApi], message: str
) -> None:
    _, failures = history_of(fault(store), steps=60)
    assert any(message in each for each in failures), failures
