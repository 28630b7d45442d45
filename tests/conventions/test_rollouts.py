"""The states that follow from a rollout's records."""

from dataclasses import replace

import pytest

from anchor.conventions.rollouts import Attempt, Status, host_states, state_of

OLD, NEW = {"app/": "old"}, {"app/": "new"}
FAILURE = Attempt("1", "a", prefixes=NEW, changed=["app/"], error="why", process="p")


def status(host, state, attempt="", prefixes=NEW):
    version = 2 if prefixes == NEW else 1
    return Status(host, state, attempt=attempt, prefixes=prefixes, version=version)


# The statuses, the failures, and the states in the order of the hosts. "!" marks an obstacle.
ROLLOUT_CASES = {
    "in progress": ([status("b", "applying"), status("a", "current")], [], "current applying"),
    "behind": ([status("a", "current", "", OLD), status("b", "current")], [], "waiting current"),
    "failed": ([status("a", "failed", "1"), status("b", "held", "1")], [FAILURE], "failed! held"),
    "retried": ([status("a", "failed", "1"), status("b", "held", "1")], [], "waiting waiting"),
    "broken": ([status("a", "broken", "1")], [FAILURE], "broken!"),
    "broken and retried": ([status("a", "broken", "1")], [], "broken"),
    "died": ([status("b", "waiting")], [FAILURE], "failed! waiting"),
    "died alone": ([], [FAILURE], "failed!"),
    "died on old keys": ([status("b", "current")], [replace(FAILURE, prefixes=OLD)], "current"),
    "died on a template": ([status("b", "current")], [replace(FAILURE, changed=[])], "current"),
    "held by a template": (
        [status("b", "held", "1")],
        [replace(FAILURE, changed=[])],
        "failed! held",
    ),
    "about to try again": ([status("a", "waiting")], [FAILURE], "waiting"),
    "failed on 0.5.0": ([status("a", "waiting")], [replace(FAILURE, process="")], "failed!"),
}


@pytest.mark.parametrize("name", ROLLOUT_CASES)
def test_each_host_has_a_state_with_regard_to_the_current_keys(name):
    statuses, failures, expected = ROLLOUT_CASES[name]
    hosts = host_states(statuses, failures, NEW)
    assert " ".join(each.state + ("!" if each.is_obstacle else "") for each in hosts) == expected


def test_a_failure_stays_while_its_host_replaces_it_after_another_try():
    hosts = [Status("a", "failed", prefixes=NEW, attempt="earlier", process="p")]
    assert state_of(host_states(hosts, [FAILURE], NEW)) == "failed"
    assert state_of(host_states(hosts, [], NEW)) == "waiting", "after --retry"
    assert state_of(host_states(hosts, [FAILURE], OLD)) == "waiting"
