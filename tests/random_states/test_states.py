"""No ordinary request stops or freezes a node, whatever its state is."""

from importlib import import_module

import pytest

from tests.random_states.scenario import run
from tests.random_states.thresholds import THRESHOLDS
from tests.support.plugins.seeds import FIRST_SEED


@pytest.mark.system
def test_a_random_state_can_be_read_restored_and_recovered(tmp_path):
    run(FIRST_SEED, tmp_path, rounds=2)


def test_every_threshold_lowers_an_existing_constant():
    for module, values in THRESHOLDS.items():
        for name, value in values.items():
            assert value < getattr(import_module(module), name), f"{module}.{name}"
