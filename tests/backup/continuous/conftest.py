"""Started clusters of archivers, and an empty world of the model."""

import random

import pytest

from tests.backup.continuous.harness import Cluster
from tests.backup.continuous.model.world import World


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


@pytest.fixture
def world(tmp_path):
    with (world := World(tmp_path, random.Random(1))).patched():
        yield world
