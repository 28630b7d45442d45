"""The soak's asyncio workloads, against an in-process server."""

from __future__ import annotations

from types import SimpleNamespace
from typing import cast

import pytest

from tests.soak.checks.watch_log import Scope, WatchLog
from tests.soak.workloads.asyncio_client import AsyncioConnection, AsyncioWatcher
from tests.soak.workloads.clients import Client, Style
from tests.soak.workloads.keys import Keys
from tests.soak.workloads.requests import Request
from tests.soak.workloads.transactions import Transaction
from tests.soak.workloads.watchers import RESTLESS
from tests.support.api.serving import Server, serving
from tests.support.cluster.processes import RESPONSE_SECONDS, NodeProcess
from tests.support.linearizability import Kind, Outcome
from tests.support.linearizability.checker import check
from tests.support.linearizability.revisions import check_revisions

pytestmark = pytest.mark.system


def node_of(server: Server) -> NodeProcess:
    """Wrap the server as a node."""
    fake = SimpleNamespace(node_id="node1", host=server.host, http_port=server.port)
    return cast("NodeProcess", fake)


def test_asyncio_client_history_is_linearizable() -> None:
    """It covers puts, deletes, and successful and failed transactions, all with revisions."""
    with serving() as server:
        nodes = [node_of(server)]
        keys = Keys("k")
        clients = [
            Client(
                f"c{number}",
                nodes,
                keys,
                Style.PLAIN,
                ("lease",),
                # The client's own timeouts are short, in order to provoke unknown outcomes.
                lambda node, _timeout: AsyncioConnection(nodes, node, RESPONSE_SECONDS),
            )
            for number in range(2)
        ]
        for _ in range(100):
            for client in clients:
                client._step()  # as its thread does
        for client in clients:
            client.disconnect()
    history = [each for client in clients for each in client.history]
    assert [failure for client in clients for failure in client.failures] == []
    assert [*check(history), check_revisions(history)] == [None]
    assert {each.kind for each in history} == set(Kind)
    assert {each.outcome for each in history} == {Outcome.DONE, Outcome.REJECTED}
    assert all(each.revision for each in history)


def test_asyncio_watcher_receives_every_change_across_restarts() -> None:
    with serving() as server:
        nodes = [node_of(server)]
        log = WatchLog("w", Scope("k/"), 1, previous=True)
        watcher = AsyncioWatcher(nodes, log, RESTLESS)
        watcher.start()
        connection = AsyncioConnection(nodes, nodes[0], 10.0)
        writes = [Request(Kind.PUT, f"k/{number % 3}", str(number)) for number in range(30)]
        writes += [Request(Kind.DELETE, "k/1")]
        both = Transaction((Request(Kind.PUT, "k/a", "1"), Request(Kind.PUT, "k/b", "1")), ())
        for write in writes:
            connection.send(write, {})
        last = connection.send(both, {}).revision
        watcher.stop_at(last or 0)
        watcher.join()
        connection.close()
    assert (watcher.failures, log.failures) == ([], [])
    assert log.revision == last
    assert len(log.revisions) == len(writes) + 1
    assert set(log.changes_at(log.revision)) == {"k/a", "k/b"}
