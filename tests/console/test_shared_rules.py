"""The console repeats the rules of undo and of rollout states. Both languages get these cases."""

from __future__ import annotations

from dataclasses import asdict, replace

from anchor.cli.undo.conflicts import UndoChecker
from anchor.cli.undo.plan import Plan, State
from anchor.client import Client
from anchor.conventions.jobs import Record
from anchor.conventions.rollouts import Attempt, Status, Version, encode, host_states
from tests.console.keys.store import transact

A, B, C = ({"value": each} for each in "abc")
TTL, ABSENT = {"ttl": "1h"}, {}
TICKS = {"value": Record().encode()}

# For each key: its states before the revision, in it and perhaps after it, and what undo finds.
UNDO_CASES = {
    "rules/created": ([ABSENT, A], "pending"),
    "rules/updated": ([A, B], "pending"),
    "rules/deleted": ([A, ABSENT], "pending"),
    "rules/given-a-ttl": ([A, B | TTL], "pending"),
    "rules/created-with-a-ttl": ([ABSENT, A | TTL], "skipped"),
    "rules/updated-with-a-ttl": ([A | TTL, B], "skipped"),
    "rules/deleted-with-a-ttl": ([A | TTL, ABSENT], "skipped"),
    "rules/changed-back": ([A, B, A], "done"),
    "rules/created-and-deleted": ([ABSENT, A, ABSENT], "done"),
    "rules/deleted-and-restored": ([A, ABSENT, A], "done"),
    "rules/changed-again": ([A, B, C], "conflict"),
    "rules/deleted-later": ([A, B, ABSENT], "conflict"),
    "rules/changed-back-with-a-ttl": ([A, B, A | TTL], "conflict"),
    "rules/new.ticks": ([ABSENT, TICKS], "skipped"),
    "rules/old.ticks": ([TICKS, ABSENT], "skipped"),
    "rules/ordinary.ticks": ([A, B], "pending"),
    "rules/attempts/1": ([{"value": encode(Attempt("1"))}, ABSENT], "skipped"),
    "rules/proven/1": ([ABSENT, {"value": encode(Version())}], "skipped"),
    "rules/attempts/ordinary": ([A, B], "pending"),
    "instance-states/rules/web/1/record": ([A, B], "skipped"),
    "instance-states/rules/web/1/standby": ([A, ABSENT], "skipped"),
    "instance-states/rules/web/1/maintenance": ([ABSENT, A], "skipped"),
    "instance-states/rules/web/1/ordinary": ([A, B], "pending"),
}
PLAN_UNDO = """async (revision) => {
  const { planUndo } = await import("/ui/views/history/undo-plan.js");
  const { steps } = await planUndo(revision, {});
  return Object.fromEntries(steps.map(({ key, state }) => [key, state]));
}"""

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
SURVEY = """async (records) => {
  const { isObstacle, survey } = await import("/ui/views/rollouts/survey.js");
  return survey(records).map((host) => host.state + (isObstacle(host) ? "!" : "")).join(" ");
}"""


def write_states(node, position):
    """Give each key its state at this position, and return the revision."""
    operations = [
        {"put": key, **states[position]} if states[position] else {"delete": key}
        for key, (states, _) in UNDO_CASES.items()
        if position < len(states)
    ]
    return transact(node, *operations)


def plan_undo(client, revision):
    with Plan() as plan:
        for difference in client.diff(from_=revision - 1, to=revision):
            plan.take_back(difference)
        UndoChecker(client, plan, revision, "undo").advance()
        return {step.key.decode(): each.name.lower() for each in State for step in plan.steps(each)}


def test_both_languages_plan_the_same_undo(tabs, cluster):
    node = cluster.nodes[0]
    _, revision, _ = (write_states(node, position) for position in range(3))
    expected = {key: result for key, (_, result) in UNDO_CASES.items() if result != "skipped"}
    with Client(node.url, sessions=False) as client:
        assert plan_undo(client, revision) == expected
    assert tabs.open(node, "keys").evaluate(PLAN_UNDO, revision) == expected


def test_both_languages_find_the_same_rollout_states(tabs, cluster):
    page = tabs.open(cluster.nodes[0], "keys")
    for name, (statuses, failures, expected) in ROLLOUT_CASES.items():
        hosts = host_states(statuses, failures, NEW)
        states = [each.state + ("!" if each.is_obstacle else "") for each in hosts]
        assert " ".join(states) == expected, name
        records = {"statuses": [*map(asdict, statuses)], "failures": [*map(asdict, failures)]}
        assert page.evaluate(SURVEY, records) == expected, name
