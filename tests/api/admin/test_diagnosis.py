"""``GET /applications``."""

import pytest

from anchor.api.admin import key_searches, service_counts
from anchor.conventions.rollouts import Attempt, digest_of, encode
from anchor.fsm import encode_put
from anchor.security.access_policy import NO_CALLER, current_caller
from anchor.security.permissions import Permissions, prefix_range
from tests.support.api.instance_keys import keys_of
from tests.support.api.secured_app import SecuredApp

BAD = {"shop/": digest_of({b"v": b"bad"})}
FAILURE = encode(Attempt("1", "web1", 2, BAD, ["shop/"], error="it exited"))


@pytest.fixture
def app(store, monkeypatch):
    monkeypatch.setattr(key_searches, "WAIT_SECONDS", 30)
    yield SecuredApp(store)
    current_caller.set(NO_CALLER)


def put(app, keys):
    app.store.commit(*(encode_put(key.encode(), value.encode()) for key, value in keys.items()))


def summaries(app, user="admin"):
    topics = app.request(user, "GET", "/applications").json["topics"]
    return [(each["result"], each["summary"]) for each in topics]


def test_problems_appear_and_clear_with_their_keys(app):
    none = [("neutral", f"no {topic}") for topic in ("rollouts", "jobs", "services")]
    assert summaries(app) == none
    put(app, {"shop/v": "bad", "rollouts/a/attempts/1": FAILURE} | keys_of("web", "a:1", "lost"))
    assert summaries(app)[:2] == [("fail", "1 rollout failed"), ("fail", "1 service down")]
    put(app, {"shop/v": "good"} | keys_of("web", "a:1", "healthy"))
    assert summaries(app) == [*none[:2], ("pass", "1 service ok")]


def test_a_user_learns_nothing_about_unreadable_keys_and_causes_no_denial(app):
    put(app, {"shop/v": "bad", "rollouts/a/attempts/1": FAILURE} | keys_of("web", "a:1", "lost"))
    app.add_user("some", Permissions((prefix_range(b"rollouts/"),), sees_state=True))
    assert summaries(app, "some") == [
        ("fail", "1 rollout failed"),
        ("denied", "jobs not checked"),
        ("denied", "services not checked"),
    ]
    assert not app.authorizer.audit.denials


@pytest.mark.parametrize("topic", ["rollouts", "jobs", "services"])
def test_a_topic_passes_only_if_all_of_its_keys_are_readable(app, topic):
    around_gap = (b"", f"{topic}/b".encode()), (f"{topic}/c".encode(), None)
    app.add_user("some", Permissions(around_gap, sees_state=True))
    denied, *others = summaries(app, "some")
    assert denied == ("denied", f"{topic} not checked")
    assert [result for result, _ in others] == ["neutral", "neutral"]


def test_a_service_without_a_healthy_instance_is_found_among_too_many(app, monkeypatch):
    monkeypatch.setattr(service_counts, "MAX_SERVICES", 1)
    put(app, keys_of("a", "a:1", "healthy") | keys_of("b", "a:1", "failing"))
    worst = app.request("admin", "GET", "/applications").json["topics"][0]
    assert (worst["summary"], worst["detail"]) == ("1 service down", "b")
