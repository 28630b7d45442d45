"""Started clusters of archivers."""

import pytest

from tests.backup.continuous.harness import Cluster


@pytest.fixture
def one(tmp_path):
    with Cluster(tmp_path, 1) as cluster:
        cluster.start()
        yield cluster


@pytest.fixture
def three(tmp_path):
    with Cluster(tmp_path, 3) as cluster:
        cluster.start()
        yield cluster
