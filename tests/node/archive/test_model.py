"""A few seeds of the model test. ``python -m tests.node.archive.model`` runs more."""

from collections import Counter

import pytest

from tests.node.archive.model.run import WEIGHTS, run_seed
from tests.seeds import FIRST_SEED

pytestmark = pytest.mark.system


@pytest.mark.parametrize(
    "seeds", [range(30), pytest.param(range(30, 300), marks=pytest.mark.extended)], ids=str
)
def test_whatever_is_reported_as_restorable_restores_exactly(tmp_path_factory, seeds):
    counts = Counter()
    for seed in seeds:
        counts += run_seed(FIRST_SEED + seed, tmp_path_factory.mktemp("model"))
    assert counts.keys() >= {*WEIGHTS, "questions"}
    assert counts["claims"] > 5 * len(seeds)


def test_a_head_between_a_gap_and_the_backup_that_closes_it_is_not_reported(tmp_path):
    assert run_seed(976584010, tmp_path)["claims"]
