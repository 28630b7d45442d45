"""The states of instances in ``GET /services/states`` and in ``/metrics``."""

import re

import pytest
from gevent.event import Event

from anchor.api.admin import key_searches, service_counts
from anchor.api.kv.service_states import StateReader
from anchor.conventions.instance_states import STATES
from anchor.fsm import encode_delete, encode_put
from anchor.security.access_policy import NO_CALLER, current_caller
from anchor.security.permissions import Permissions, prefix_range
from tests.support.api.instance_keys import keys_of
from tests.support.api.secured_app import SecuredApp


@pytest.fixture
def app(store, monkeypatch):
    monkeypatch.setattr(key_searches, "WAIT_SECONDS", 30)
    yield SecuredApp(store)
    current_caller.set(NO_CALLER)


def put(app, *instance):
    keys = keys_of(*instance)
    app.store.commit(*(encode_put(key.encode(), value.encode()) for key, value in keys.items()))


def listed(app, user="admin"):
    found = app.request(user, "GET", "/services/states").json
    return sorted((each["service"], each["state"]) for each in found)


def counted(app, user="admin"):
    text = app.request(user, "GET", "/metrics").text
    samples = re.findall(r'anchor_service_instances\{service="(.*)",state="(.*)"\} (\d+)', text)
    return sorted((service, state) for service, state, n in samples for _ in range(int(n)))


def test_each_instance_has_one_state_whatever_lies_between_its_keys(app):
    for state in STATES:
        put(app, "web", f"{state}:1", state)
    for name in (b"s", b"s/record"):
        app.store.commit(encode_put(b"instance-states/services/web/failing-1/" + name, b"{"))
    assert listed(app) == counted(app) == [("web", state) for state in sorted(STATES)]
    assert len(app.request("admin", "GET", "/services").json) == 1


def test_the_list_and_the_metrics_agree_on_replacements_and_verdicts(app):
    for service, state in (("web", "healthy"), ("db", "maintenance"), ("api", "starting")):
        put(app, service, "a:1", state)
    put(app, "web", "b:1", "healthy")
    for key in (b"services/web/a-1", b"services/web/b-1"):
        app.store.commit(encode_delete(key))

    def verdicts():
        assert listed(app) == counted(app)
        found = app.request("admin", "GET", "/services/states").json
        return {each["service"]: each["verdict"] for each in found}

    assert verdicts() == {"web": "down", "db": "maintenance", "api": "starting"}
    put(app, "web", "a:1", "healthy")
    assert verdicts()["web"] == "degraded"
    put(app, "web", "c:1", "healthy")
    assert verdicts()["web"] == "healthy"
    assert ("web", "replaced") in listed(app)


def test_an_instance_that_starts_during_a_request_replaces_none_in_its_response(app, monkeypatch):
    """The response would show a replaced instance without its replacement, and no outage."""
    put(app, "web", "a:1", "healthy")
    app.store.commit(encode_delete(b"services/web/a-1"))
    recent_events = StateReader.recent_events

    def start_first(reader, directories):
        put(app, "web", "b:1", "healthy")
        return recent_events(reader, directories)

    with monkeypatch.context() as patch:
        patch.setattr(StateReader, "recent_events", start_first)
        assert listed(app) == [("web", "lost")]
    assert listed(app) == [("web", "healthy"), ("web", "replaced")]


@pytest.mark.costly
@pytest.mark.parametrize(
    ("prefixes", "states"),
    [
        ([], []),
        ([b"instance-states/"], []),
        ([b"services/web/"], ["healthy"]),
        ([b"instance-states/services/web/b-1/record", b"services/"], ["healthy"]),
        ([b"instance-states/", b"services/web/"], ["failing", "healthy"]),
    ],
)
def test_unreadable_keys_reveal_no_name_and_cause_no_wrong_state(app, prefixes, states):
    put(app, "web", "a:1", "healthy")
    put(app, "web", "b:1", "failing")
    put(app, "secret", "c:1", "lost")
    app.add_user("some", Permissions(tuple(map(prefix_range, prefixes)), sees_state=True))
    assert len(counted(app)) == 3
    assert listed(app, "some") == counted(app, "some") == [("web", state) for state in states]


@pytest.mark.costly
def test_a_long_list_has_each_instance_once(app):
    expected = sorted((f"s{n}", STATES[n % 6 % 5]) for n in range(600))
    keys = (item for name, state in expected for item in keys_of(name, "a:1", state).items())
    app.store.commit(*(encode_put(key.encode(), value.encode()) for key, value in keys))
    assert listed(app) == expected
    assert len(counted(app)) == len(expected)


def test_only_services_without_a_problem_share_a_label(app, monkeypatch):
    monkeypatch.setattr(service_counts, "MAX_SERVICES", 1)
    named = [("a", "healthy"), ("c", "lost"), ("d", "lost")]
    for service, state in (*named, ("b", "healthy")):
        put(app, service, "a:1", state)
    assert counted(app) == [("(others)", "healthy"), *named]


def test_a_scrape_counts_only_after_a_change_and_does_not_wait_for_a_slow_count(app, monkeypatch):
    put(app, "web", "a:1", "lost")
    before = counted(app)
    count, started, may_finish = service_counts._count, Event(), Event()

    def count_slowly(reader):
        started.set()
        may_finish.wait()
        return count(reader)

    monkeypatch.setattr(service_counts, "_count", count_slowly)
    app.store.commit(encode_put(b"other", b""))
    assert counted(app) == before
    assert not started.is_set()
    put(app, "web", "a:1", "healthy")
    with monkeypatch.context() as patch:
        patch.setattr(key_searches, "WAIT_SECONDS", 0.01)
        assert counted(app) == before
    may_finish.set()
    assert counted(app) == [("web", "healthy")]
