"""The few words on rollouts, jobs and services."""

from collections import Counter

import pytest

from anchor.diagnostics.applications import summarize

TOPICS = "rollouts", "jobs", "services"


def topics(*, has_leader=True, **found):
    searches = {
        name: {"is_current": True, "ok": 1, "total": 1} | found.get(name, {}) for name in TOPICS
    }
    return [
        (each["result"], each["summary"], each["detail"])
        for each in summarize(searches, has_leader=has_leader)
    ]


def named(*names, **fields):
    return [{"name": name, **fields} for name in names]


def services(**counts):
    return {"services": {"counts": {name: Counter(each) for name, each in counts.items()}}}


def jobs(*states):
    problems = [{"name": f"j{n}", "state": state} for n, state in enumerate(states)]
    return {"jobs": {"problems": problems}}


@pytest.mark.parametrize(
    ("found", "expected"),
    [
        ({}, ("pass", "1 rollout ok", "below rollouts/")),
        ({"jobs": {"ok": 0, "total": 0}}, ("neutral", "no jobs", "below jobs/")),
        (
            {"rollouts": {"failed": named("b", "a\n"), "paused": named("c")}},
            ("fail", "2 rollouts failed", "a\\n and b"),
        ),
        (
            {"rollouts": {"failed": [{"name": "a", "host": "web1:/etc/shop.yaml"}]}},
            ("fail", "1 rollout failed", "a on web1"),
        ),
        ({"rollouts": {"paused": named("a", "a")}}, ("warn", "1 rollout paused", "a")),
        ({"rollouts": {"broken": named("a")}}, ("warn", "1 rollout degraded", "a")),
        (jobs("overdue"), ("fail", "1 job overdue", "j0")),
        (jobs("lost", *["failed"] * 3), ("fail", "4 jobs failing", "j0, j1, j2 and others")),
        (
            services(a={"lost": 1}, b={"maintenance": 2}, c={"healthy": 1, "lost": 1}),
            ("fail", "1 service down", "a"),
        ),
        (services(a={"healthy": 1, "failing": 1}), ("warn", "1 service degraded", "a")),
        (
            services(a={"healthy": 1, "replaced": 1, "maintenance": 1}),
            ("pass", "1 rollout ok", "below rollouts/"),
        ),
    ],
)
def test_the_worst_topic_comes_first_with_its_worst_problems(found, expected):
    assert topics(**found)[0] == expected


@pytest.mark.parametrize("topic", TOPICS)
@pytest.mark.parametrize(
    ("search", "result", "detail"),
    [
        ({"denied": ["x/"]}, "denied", "you may not read all of x/"),
        ({"is_current": False}, "unknown", "the node is busy"),
        ({"is_truncated": True}, "unknown", "there are too many records"),
    ],
)
def test_an_incomplete_search_does_not_pass(topic, search, result, detail):
    assert topics(**{topic: search})[0] == (result, f"{topic} not checked", detail)


def test_a_job_without_an_outcome_is_no_problem_but_is_not_called_ok():
    assert topics(jobs={"ok": 2, "total": 3})[0] == (
        "neutral",
        "2 of 3 jobs ok",
        "no failure below jobs/",
    )


def test_a_node_without_a_leader_passes_nothing_but_still_reports_what_it_has_found():
    found = topics(has_leader=False, **jobs("failed"))
    assert [result for result, _, _ in found] == ["fail", "unknown", "unknown"]


def test_the_longest_summaries_fit_beside_the_dashboards_numeral_in_80_columns():
    names = [f"n{n}" for n in range(100)]
    found = topics(
        rollouts={"failed": named(*names)},
        **jobs(*["overdue"] * 100),
        **services(**{name: {"healthy": 1, "lost": 1} for name in names}),
    )
    assert found[0][1] == "100 rollouts failed"
    assert len(" · ".join(f"{summary} F8" for _, summary, _ in found)) <= 72
