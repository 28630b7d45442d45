"""The console repeats the rules of undo. Both languages get these cases."""

from __future__ import annotations

import pytest

from anchor.cli.planned_writes.conflicts import UndoChecker
from anchor.cli.planned_writes.plan import Plan, State
from anchor.client import Client
from anchor.conventions.jobs import Record
from anchor.conventions.rollouts import Attempt, Version, encode
from tests.support.console.key_store import transact

pytestmark = pytest.mark.system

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
