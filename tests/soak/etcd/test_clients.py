"""The soak's etcd clients accept a correct in-memory store and detect faulty ones."""

from __future__ import annotations

from types import SimpleNamespace
from typing import TYPE_CHECKING, cast

import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import EtcdError
from anchor.etcd.service import EtcdService
from tests.api.fakes import FakeStore
from tests.linearizability import Kind, Operation, Outcome
from tests.linearizability.checker import check
from tests.linearizability.revisions import check_revisions
from tests.soak.asking import Fate
from tests.soak.etcd.clients import EtcdClient
from tests.soak.etcd.lines import CALLS, Said, fate_of
from tests.soak.etcd.numbering import with_etags
from tests.soak.keys import Keys

if TYPE_CHECKING:
    from collections.abc import Callable

    from google.protobuf.message import Message

    from tests.cluster.processes import NodeProcess
    from tests.soak.etcd.lines import Door

METHODS = {
    pb.RangeRequest: "range",
    pb.PutRequest: "put",
    pb.DeleteRangeRequest: "delete_range",
    pb.TxnRequest: "txn",
}


class Memory:
    """An etcd API and its only connection, backed by a sequential in-memory store."""

    node = cast("NodeProcess", SimpleNamespace(node_id="memory"))
    is_open = True

    def __init__(self) -> None:
        self.store = FakeStore()
        self._service = EtcdService(self.store)

    def queue(self, _node: NodeProcess, _patience_seconds: float) -> Memory:
        """Return the only connection."""
        return self

    def report(self, request: Message) -> Said:
        """Execute the request immediately."""
        assert type(request) in CALLS
        try:
            return Said(Fate.DECIDED, getattr(self._service, METHODS[type(request)])(request))
        except EtcdError as error:
            return Said(fate_of(error.code.name), None, error.code.name, error.text)

    def close(self) -> None:
        """Do nothing."""


def history_of(memory: Memory, steps: int = 250) -> tuple[list[Operation], list[str]]:
    """Run three clients in turn and return their history and all failures."""
    keys, door = Keys("k"), cast("Door", memory)
    clients = [
        EtcdClient(f"c{number}", [memory.node], keys, door, ("linearizable",))
        for number in range(3)
    ]
    for _ in range(steps):
        for client in clients:
            client._act()  # as its thread does
    etags = {revision: 2 * revision for revision in range(memory.store.revision + 1)}
    told = [each for client in clients for each in with_etags(client.history, etags)]
    stale = [each for client in clients for each in with_etags(client.stale, etags)]
    violations = [*check(told), check_revisions([*told, *stale])]
    wrong = [str(each) for each in violations if each is not None]
    return told, wrong + [why for client in clients for why in client.wrong]


def test_one_order_explains_what_they_are_told() -> None:
    """It covers puts, deletes, ranges, and successful and failed transactions."""
    told, wrong = history_of(Memory())
    assert wrong == []
    assert {each.kind for each in told} == set(Kind)
    assert {each.outcome for each in told} == {Outcome.DONE, Outcome.REFUSED}


class Forgetful(Memory):
    """Applies some writes but reports that it did not."""

    def report(self, request: Message) -> Said:
        """Report an error for every tenth revision."""
        said = super().report(request)
        if isinstance(request, pb.PutRequest) and said.to_response.header.revision % 10 == 0:
            return Said(Fate.NOTHING_DONE, None, "RESOURCE_EXHAUSTED", "too many requests")
        return said


class Behind(Memory):
    """Serves stale reads."""

    def report(self, request: Message) -> Said:
        """Read at the previous revision."""
        if isinstance(request, pb.RangeRequest) and self.store.revision > 2:
            request.revision = self.store.revision - 1
            said = super().report(request)
            said.to_response.header.revision = request.revision
            return said
        return super().report(request)


class Credulous(Memory):
    """Ignores the conditions of transactions."""

    def report(self, request: Message) -> Said:
        """Drop the comparisons."""
        if isinstance(request, pb.TxnRequest):
            request.ClearField("compare")
        return super().report(request)


class Impatient(Memory):
    """Returns a status on which etcd's client would resend a write."""

    def report(self, request: Message) -> Said:
        """Fail every put."""
        if isinstance(request, pb.PutRequest):
            return Said(fate_of("DEADLINE_EXCEEDED"), None, "DEADLINE_EXCEEDED", "")
        return super().report(request)


@pytest.mark.parametrize(
    ("fault", "why"),
    [
        (Forgetful, "nothing explains revision"),
        (Behind, "had already got revision"),
        (Credulous, "nothing explains revision"),
        (Impatient, "DEADLINE_EXCEEDED"),
    ],
)
def test_what_nobody_may_be_told_is_found(fault: Callable[[], Memory], why: str) -> None:
    _, wrong = history_of(fault(), steps=60)
    assert any(why in each for each in wrong), wrong
