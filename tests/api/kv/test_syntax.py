"""``POST /syntax``."""

import json

import gevent.monkey
import pytest

from anchor.api.kv.syntax import MAX_CHECKED_BYTES, MAX_REQUESTS
from anchor.formats.syntax.checker import Review
from anchor.security.access_policy import NO_CALLER, current_caller
from tests.support.api.secured_app import SecuredApp


@pytest.fixture
def check(store):
    app = SecuredApp(store)
    yield lambda **fields: app.request("admin", "POST", "/syntax", json.dumps(fields))
    current_caller.set(NO_CALLER)


def test_a_broken_value_has_an_error_and_a_warning(check):
    assert check(key="a.json", previous="[]", value="[\n x]").json == {
        "error": {"format": "JSON", "line": 2, "column": 2, "message": "Expecting value"},
        "warning": "the value is no longer valid JSON: line 2, column 2: Expecting value",
    }
    assert check(key="a.yml", value="a: b\ud800").json == {"error": None, "warning": None}


def test_a_value_is_required_and_bounded(check):
    largest = "a" * MAX_CHECKED_BYTES
    assert check(key="a").status_code == 400
    assert check(key="a", value=largest, previous=largest).status_code == 200
    assert check(key="a", value=largest + "a").status_code == 413
    assert check(key="a", value="", previous=largest + "a").status_code == 413


def test_other_requests_run_during_a_check_and_few_may_wait(check, monkeypatch):
    gate = gevent.monkey.get_original("_thread", "allocate_lock")()

    def slow_review(*_):
        with gate:
            return Review()

    monkeypatch.setattr("anchor.api.kv.syntax.review_edit", slow_review)
    with gate:
        requests = [gevent.spawn(check, key="a", value="") for _ in range(MAX_REQUESTS + 1)]
        gevent.wait(requests, count=1)
    assert sorted(each.get().status_code for each in requests) == [200] * MAX_REQUESTS + [503]
