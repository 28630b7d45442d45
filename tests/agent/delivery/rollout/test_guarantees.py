"""Checks the four guarantees of a rollout under random changes and faults."""

import contextlib

import pytest

from tests.agent.delivery.rollout.episodes import Episode
from tests.agent.delivery.rollout.simulation import World
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.scale import scaled


def simulate(seed):
    with contextlib.closing(World(seed, parallel=1 + seed % 3 // 2)) as world:
        for _ in range(3):
            world.add(is_exec=seed % 2 == 1)
        world.settle()
        for _ in range(3):
            Episode(world).run()


@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + scaled(24)))
def test_the_guarantees_hold(seed):
    simulate(seed)


@pytest.mark.extended
@pytest.mark.parametrize("seed", range(FIRST_SEED + 24, FIRST_SEED + 500))
def test_the_guarantees_hold_for_many_seeds(seed):
    simulate(seed)
