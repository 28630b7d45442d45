"""Requests whose client has gone, on a real single-node cluster."""

from types import SimpleNamespace

import gevent
import pytest

from anchor import fsm
from anchor.event_loop import yielding
from anchor.fsm import DeleteRange, Put, Result, Transaction, encode_command, encode_put
from anchor.node.consistency import Consistency
from anchor.node.reads.context import ReadContext
from anchor.node.requests import cancellation
from anchor.node.requests.request import Read, Txn, WriteKey, wait_for
from anchor.replica.errors import CommitUnknown, Rejection, RequestTimeout
from tests.support.etcd.nodes import TIMEOUT_SECONDS, running_node
from tests.support.waiting import run_until

GONE = SimpleNamespace(has_cancelled=lambda **_: True)
HALF_CLOSED = SimpleNamespace(has_cancelled=lambda others_wait: others_wait)
PUT = WriteKey(encode_put(b"k", b"v"), b"k", TIMEOUT_SECONDS, requester=GONE)
READ = Read(b"k", Consistency.LINEARIZABLE, TIMEOUT_SECONDS, GONE)


@pytest.fixture
def node(tmp_path, monkeypatch):
    monkeypatch.setattr(cancellation, "MIN_WAIT_SECONDS", 0)
    with running_node(tmp_path) as running:
        running.store.write(encode_put(b"first", b""), b"first", TIMEOUT_SECONDS)
        monkeypatch.setattr(running, "_sweep", lambda: None)
        yield running


@pytest.mark.parametrize("event", ["sweep", "new term", "disk cleanup"])
def test_an_unsent_write_is_dropped(node, event):
    outcomes = []
    node.space.needs_cleanup = event == "disk cleanup"
    node.store.submit(PUT, outcomes.append)
    node.space.release_waiters()
    if event == "sweep":
        node.replica.sweep(0)
    elif event == "new term":
        node.replica._dispatched_term -= 1
    run_until(lambda: bool(outcomes), TIMEOUT_SECONDS)
    assert isinstance(outcomes[0], Rejection)
    assert node.store.read(*READ[:3]) is None


def test_a_write_in_the_log_is_never_reported_as_refused(node):
    outcomes = []
    node.store.submit(PUT, outcomes.append)
    node.replica.work()
    node.replica.sweep(0)
    txn = Txn(PUT.command, frozenset([b"k"]), TIMEOUT_SECONDS, requester=GONE)
    assert isinstance(wait_for(node.store, txn), CommitUnknown)
    assert isinstance(outcomes[0], Result)
    assert node.store.read(*READ[:3]).version == 2


def test_a_read_is_not_looked_up(node):
    assert isinstance(wait_for(node.store, READ), RequestTimeout)


@pytest.mark.parametrize(
    "command",
    [
        fsm.Write(b"k", None),
        Transaction((), (Put(b"a", b""),), (Transaction((), (DeleteRange(b"k"),)),)),
        fsm.CloseSession(1),
        fsm.KeepAlive(1),
        fsm.Compact(5),
        fsm.SetAccess(1, ()),
    ],
)
def test_releases_renewals_and_revocations_always_run(command):
    assert not cancellation.may_drop(encode_command(command))


def test_a_half_closed_connection_counts_only_in_a_backlog():
    assert not cancellation.has_client_gone(HALF_CLOSED, 60, 3)
    assert not cancellation.has_client_gone(HALF_CLOSED, 0.2, 1000)
    assert cancellation.has_client_gone(HALF_CLOSED, 1, 1000)


@pytest.mark.parametrize(("tasks", "dropped"), [(3, 0), (cancellation.BACKLOG_REQUESTS + 4, 4)])
def test_a_long_response_to_a_half_closed_connection_ends_only_in_a_backlog(
    monkeypatch, tasks, dropped
):
    monkeypatch.setattr(cancellation, "MIN_WAIT_SECONDS", 0)
    monkeypatch.setattr(cancellation, "BACKLOG_SECONDS", 0)
    monkeypatch.setattr(yielding, "YIELD_INTERVAL_SECONDS", 0)

    def is_dropped():
        try:
            ReadContext(requester=HALF_CLOSED).maybe_yield()
        except RequestTimeout:
            return True
        return False

    with yielding._idle_turn:
        responses = [gevent.spawn(is_dropped) for _ in range(tasks)]
        run_until(lambda: yielding.waiting_tasks() > tasks)
    assert sum(each.get() for each in responses) == dropped
