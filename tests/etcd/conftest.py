"""Fixtures that share one node among the tests of a module."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from anchor.etcd.service import EtcdService
from anchor.node.node import Node
from tests.support.api.users import plain_service
from tests.support.etcd.nodes import TIMEOUT_SECONDS, running_node


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    """Yield the leader of a single-node cluster."""
    with running_node(tmp_path_factory.mktemp("node")) as running:
        yield running


@pytest.fixture(scope="module")
def service(node: Node) -> EtcdService:
    """Return the etcd service of that node."""
    return plain_service(node.store, TIMEOUT_SECONDS)
