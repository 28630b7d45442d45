"""Nodes in the test process, and servers that the tests of a module share."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from anchor.node.node import Node
from tests.support.api.serving import Client, Server, serving
from tests.support.api.stores import NodeStore, running_leader, running_store


@pytest.fixture(scope="module")
def shared_node() -> Iterator[Node]:
    """Return the module's node, for tests that do not depend on its keys and revisions."""
    with running_leader() as node:
        yield node


@pytest.fixture
def store(request: pytest.FixtureRequest) -> Iterator[NodeStore]:
    """Return the store of a new node, or a new store of ``shared_node`` if the test uses that."""
    if "shared_node" in request.fixturenames:
        yield NodeStore(request.getfixturevalue("shared_node"))
    else:
        with running_store() as running:
            yield running


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    """Return a server with the default timeouts."""
    with serving() as running:
        yield running


@pytest.fixture(scope="module")
def impatient_server() -> Iterator[Server]:
    """Return a server with short timeouts."""
    with serving(head_timeout=0.8, body_timeout=0.8, idle_timeout=1.5) as running:
        yield running


@pytest.fixture
def client(server: Server) -> Iterator[Client]:
    """Return a new connection to the server with the default timeouts."""
    with server.client() as connected:
        yield connected


@pytest.fixture
def hurried_client(impatient_server: Server) -> Iterator[Client]:
    """Return a new connection to the server with short timeouts."""
    with impatient_server.client() as connected:
        yield connected
