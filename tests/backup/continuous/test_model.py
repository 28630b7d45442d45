"""A few seeds of the model test. ``python -m tests.backup.continuous.model`` runs more."""

from collections import Counter

import pytest

from tests.backup.continuous.model.run import WEIGHTS, run_seed
from tests.support.plugins.seeds import FIRST_SEED

pytestmark = pytest.mark.system


@pytest.mark.parametrize(
    "seeds",
    [
        range(30),
        *(pytest.param(range(n, n + 90), marks=pytest.mark.extended) for n in (30, 120, 210)),
    ],
    ids=str,
)
def test_whatever_is_reported_as_restorable_restores_exactly(tmp_path_factory, seeds):
    counts = Counter()
    for seed in seeds:
        counts += run_seed(FIRST_SEED + seed, tmp_path_factory.mktemp("model"))
    assert counts.keys() >= {*WEIGHTS, "questions", "clone", "wrong_clock", "ordinary"}
    assert counts.keys() >= {"change_keys", "lose_segment"}
    assert counts["claims"] > 5 * len(seeds)


REGRESSIONS = {
    "the head is between a gap and the backup that closes it": 976584010,
    "the log has dropped the entries that would show another history": 2618,
    "an idle cluster uploads entries just before it would renew the marker": 3820,
    "a restart leaves an entry before a backup in doubt": 3825,
    "the log drops unarchived entries before a backup": 4588,
}


@pytest.mark.parametrize("case", REGRESSIONS)
def test_seeds_that_once_found_a_fault(tmp_path, case):
    assert run_seed(REGRESSIONS[case], tmp_path, "plain")["claims"]


def test_a_restore_asks_if_no_node_and_no_marker_knows_the_predecessor(tmp_path):
    assert run_seed(847291165, tmp_path, "plain")["questions"]


def test_a_seed_whose_clock_repeats_the_name_of_a_backup(tmp_path):
    assert run_seed(922671000, tmp_path, "ordinary wrong_clock")["ordinary"]


CLONES = {
    "it advances a doubtful timeline": (980282019, "clone wrong_clock"),
    "it records a gap": (7000528, "clone wrong_clock"),
    "it advances the timeline while a node is isolated": (8103021, "clone wrong_clock"),
    "it is ahead of an isolated node": (61001202, "clone wrong_clock"),
    "its backup is the only object that a node can see": (8203471, "clone wrong_clock"),
}


@pytest.mark.parametrize("case", CLONES)
def test_what_a_clone_writes_is_not_taken_for_the_own_history(tmp_path, case):
    seed, variant = CLONES[case]
    assert run_seed(seed, tmp_path, variant)["claims"]


@pytest.mark.parametrize("seed", [8203072, 8203317, 8203819])
def test_a_cluster_does_not_keep_joining_the_timelines_of_an_idle_copy(tmp_path, seed):
    assert run_seed(seed, tmp_path)["clone"]


@pytest.mark.parametrize("seed", [56736087, 8604473, 8102090])
def test_seeds_with_a_wrong_clock_that_once_found_a_fault(tmp_path, seed):
    assert run_seed(seed, tmp_path)["wrong_clock"]


def test_a_peer_ends_the_doubt_about_the_timeline_after_a_rollback(tmp_path):
    assert run_seed(8103572, tmp_path, "clone")["roll_back"]
