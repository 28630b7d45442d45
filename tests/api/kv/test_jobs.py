"""``GET /jobs``, and the search for ``doctor`` and the metrics."""

import json
import re
import time
from types import SimpleNamespace

import pytest

from anchor.api.admin import key_searches
from anchor.api.kv import jobs
from anchor.conventions.jobs import Outcome, Progress, Record
from anchor.fsm import encode_put
from anchor.security.access_policy import NO_CALLER, current_caller
from anchor.security.permissions import Permissions, prefix_range
from tests.support.api.secured_app import SecuredApp

NOW_MS = 1000 * int(time.time())
FAILURE = Outcome("web1", NOW_MS, NOW_MS, 3, "exited with 3")


def record(**progress):
    claim = (NOW_MS, "a process", "@every 60s", ((NOW_MS, NOW_MS),))
    return Record(*claim, Progress(**progress)).encode().encode()


@pytest.fixture(autouse=True)
def clock(monkeypatch):
    clock = SimpleNamespace(seconds=NOW_MS / 1000)
    clock.time = lambda: clock.seconds
    monkeypatch.setattr(jobs, "time", clock)
    monkeypatch.setattr(key_searches, "time", clock)
    return clock


@pytest.fixture
def app(store, monkeypatch):
    monkeypatch.setattr(key_searches, "WAIT_SECONDS", 30)
    app = SecuredApp(store)
    app.store.commit(
        encode_put(b"jobs/a.ticks", record(last=FAILURE)),
        encode_put(b"jobs/b.ticks", record(next_ms=NOW_MS, due_ms=NOW_MS)),
        encode_put(b"jobs/c.ticks", b"[1]"),
        encode_put(b"jobs/d.ticks.old", record(last=FAILURE)),
        encode_put(b"other.ticks", record(last=FAILURE)),
    )
    app.add_user("some", Permissions((prefix_range(b"jobs/b"),), sees_state=True))
    app.add_user("none", Permissions((prefix_range(b"rollouts/"),), sees_state=True))
    yield app
    current_caller.set(NO_CALLER)


def states(app, query="", user="admin"):
    page = app.request(user, "GET", f"/jobs?{query}").json
    return {job["name"]: job["state"] for job in page["jobs"]}


def test_only_records_are_listed_and_time_alone_changes_a_state(app, clock):
    assert states(app) == {"jobs/a": "failed", "jobs/b": "unknown", "other": "failed"}
    clock.seconds += 61
    assert states(app, "prefix=jobs/") == {"jobs/a": "failed", "jobs/b": "overdue"}


def test_pages_continue_after_a_key(app):
    page = app.request("admin", "GET", "/jobs?limit=1").json
    assert page["jobs"][0]["last"]["exit_code"] == 3
    assert list(states(app, f"after={page['next']}")) == ["jobs/b", "other"]


def test_a_caller_sees_only_readable_jobs(app):
    assert app.request("some", "GET", "/jobs").status_code == 403
    assert list(states(app, "readable=true", "some")) == ["jobs/b"]


@pytest.mark.parametrize(
    "fields",
    [
        {"last": 1},
        {"running": "x"},
        {"due": "0001-01-01T00:00:00+10:00"},
        {"last": FAILURE.to_json() | {"exit_code": float("inf")}},
        {"schedule": "\ud800"},
    ],
)
def test_a_damaged_field_hides_no_job(app, fields):
    value = json.dumps(json.loads(record()) | fields).encode()
    app.store.commit(encode_put(b"jobs/b.ticks", value))
    assert states(app, "prefix=jobs/") == {"jobs/a": "failed", "jobs/b": "unknown"}


def test_the_gauge_follows_the_clock_the_keys_and_the_permissions(app, clock):
    def problems(user="admin"):
        text = app.request(user, "GET", "/metrics").text
        return dict(re.findall(r'anchor_job_problem\{name="jobs/(.*)",state="(.*)"\} 1', text))

    assert (problems(), problems("some")) == ({"a": "failed"}, {})
    clock.seconds += 61
    assert problems() == {"a": "failed", "b": "overdue"}
    assert (problems("some"), problems("none")) == ({"b": "overdue"}, {})
    app.store.commit(encode_put(b"jobs/a.ticks", record()), encode_put(b"jobs/b.ticks", b""))
    assert problems() == {}
