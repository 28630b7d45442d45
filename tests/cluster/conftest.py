"""Fixtures for the real-cluster tests."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.cluster.processes import Cluster, running_cluster


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Three nodes, shared by a module's tests. Each test must leave the cluster healthy."""
    with running_cluster(tmp_path_factory.mktemp("cluster"), 3) as running:
        yield running
