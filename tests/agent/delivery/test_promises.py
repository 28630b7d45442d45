"""The probation keeps its three promises in generated stories, except for its listed limits.

``agent/delivery/probation.py`` states the promises, and ``rollouts.md`` lists the limits.
CI plays a seeded sample, and the extended tier plays all stories.
"""

import random

import pytest

from tests.agent.delivery.plots import NEVER, TRIAL_SECONDS, all_plots, broken_promise
from tests.agent.delivery.rollout.stories import HOUR, MINUTE

PARTS = 40


def _is_worker(plot):
    """Return whether the server exits with an error every few minutes."""
    return plot.lifetime < 5 * MINUTE


def _is_outage_in_probation(plot):
    return plot.outage in {"across", "after"}


def probation_passes_while_no_server_can_start(plot):
    is_total_outage = _is_outage_in_probation(plot) and plot.outage_lifetime < TRIAL_SECONDS
    return plot.mode == "rollout" and plot.stays_bad and is_total_outage


def other_fault_hides_a_workers_bad_change(plot):
    is_long_outage = _is_outage_in_probation(plot) and plot.outage_seconds == HOUR
    is_hidden = plot.first_host == "crashes" or is_long_outage
    return plot.mode == "rollout" and plot.stays_bad and _is_worker(plot) and is_hidden


def workers_exit_code_depends_on_the_keys(plot):
    is_replaced = plot.is_bad and plot.follow_up and _is_outage_in_probation(plot)
    return _is_worker(plot) and plot.changed_exit_code != 1 and is_replaced


def cache_retries_at_each_restart(plot):
    is_retry_costly = plot.lifetime < NEVER and plot.changed_lifetime > plot.lifetime / 50
    return plot.mode == "cache" and plot.stays_bad and is_retry_costly


LIMITS = (
    probation_passes_while_no_server_can_start,
    other_fault_hides_a_workers_bad_change,
    workers_exit_code_depends_on_the_keys,
    cache_retries_at_each_restart,
)


def covered_plots():
    return [each for each in all_plots() if not any(limit(each) for limit in LIMITS)]


def broken_promises(plots, *, has_job=False):
    results = ((each, broken_promise(each, has_job=has_job)) for each in plots)
    return [f"{plot} breaks promise {text}" for plot, text in results if text]


@pytest.mark.costly
@pytest.mark.parametrize("stays_bad", [False, True])
@pytest.mark.parametrize(("mode", "size"), [("rollout", 8), ("cache", 15)])
def test_a_sample_of_the_stories_keeps_the_promises(mode, size, stays_bad):
    """Few stories leave a bad change uncorrected, so those have a sample of their own."""
    plots = [each for each in covered_plots() if (each.mode, each.stays_bad) == (mode, stays_bad)]
    assert broken_promises(random.Random(0).sample(plots, size)) == []


@pytest.mark.costly
@pytest.mark.parametrize("size", [5, pytest.param(60, marks=pytest.mark.extended)])
def test_a_job_below_the_prefix_does_not_hide_a_bad_change(size):
    plots = [each for each in covered_plots() if each.mode == "rollout" and each.stays_bad]
    assert broken_promises(random.Random(0).sample(plots, size), has_job=True) == []


@pytest.mark.extended
@pytest.mark.parametrize("part", range(PARTS))
def test_all_stories_keep_the_promises(part):
    assert broken_promises(covered_plots()[part::PARTS]) == []


@pytest.mark.extended
@pytest.mark.parametrize("limit", LIMITS, ids=lambda each: each.__name__)
def test_a_listed_limit_still_exists(limit):
    plots = (each for each in all_plots() if [*filter(lambda it: it(each), LIMITS)] == [limit])
    assert any(map(broken_promise, plots))
