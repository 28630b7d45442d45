"""The soak's asyncio workloads, against an in-process server."""

from __future__ import annotations

from functools import partial
from types import SimpleNamespace
from typing import TYPE_CHECKING, cast

from tests.api.serving import serving
from tests.linearizability import Kind, Outcome
from tests.linearizability.checker import check
from tests.linearizability.revisions import check_revisions
from tests.soak.clients import Client, Style
from tests.soak.following import Following, Scope
from tests.soak.keys import Keys
from tests.soak.programs import Program, ProgramWatcher
from tests.soak.requests import Request
from tests.soak.transactions import Transaction
from tests.soak.watchers import RESTLESS

if TYPE_CHECKING:
    from tests.api.serving import Server
    from tests.cluster.processes import NodeProcess


def node_of(server: Server) -> NodeProcess:
    """Wrap the server as a node."""
    fake = SimpleNamespace(node_id="node1", host=server.host, http_port=server.port)
    return cast("NodeProcess", fake)


def test_one_order_explains_what_programs_are_told() -> None:
    """It covers puts, deletes, and successful and failed transactions, all with revisions."""
    with serving() as server:
        nodes = [node_of(server)]
        keys = Keys("k")
        clients = [
            Client(f"c{number}", nodes, keys, Style.PLAIN, ("lease",), partial(Program, nodes))
            for number in range(2)
        ]
        for _ in range(100):
            for client in clients:
                client._act()  # as its thread does
        for client in clients:
            client.hang_up()
    told = [each for client in clients for each in client.history]
    assert [why for client in clients for why in client.wrong] == []
    assert [*check(told), check_revisions(told)] == [None]
    assert {each.kind for each in told} == set(Kind)
    assert {each.outcome for each in told} == {Outcome.DONE, Outcome.REFUSED}
    assert all(each.revision for each in told)


def test_who_follows_changes_by_the_client_is_told_of_each() -> None:
    with serving() as server:
        nodes = [node_of(server)]
        following = Following("w", Scope("k/"), 1, previous=True)
        watcher = ProgramWatcher(nodes, following, RESTLESS)
        watcher.start()
        program = Program(nodes, nodes[0], 10.0)
        writes = [Request(Kind.PUT, f"k/{number % 3}", str(number)) for number in range(30)]
        writes += [Request(Kind.DELETE, "k/1")]
        both = Transaction((Request(Kind.PUT, "k/a", "1"), Request(Kind.PUT, "k/b", "1")), ())
        for write in writes:
            program.run(write, {})
        last = program.run(both, {}).revision
        watcher.end(last or 0)
        watcher.join()
        program.close()
    assert (watcher.wrong, following.wrong) == ([], [])
    assert following.revision == last
    assert len(following.told) == len(writes) + 1
    assert set(following.changes_at(following.revision)) == {"k/a", "k/b"}
