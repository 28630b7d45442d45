"""The permissions and bounds of ``GET /rollouts``.

``tests/cli/commands/configure/test_rollout.py`` compares its content with the subcommand's.
"""

import pytest

from anchor.conventions.rollouts import Attempt, Status, digest_of, encode
from anchor.diagnostics import local_rollouts, rollout_reports
from anchor.fsm import encode_put
from anchor.security.access_policy import NO_CALLER, current_caller
from anchor.security.permissions import Permissions, prefix_range
from tests.support.api.secured_app import SecuredApp


@pytest.fixture
def app(store):
    yield SecuredApp(store)
    current_caller.set(NO_CALLER)


def put(app, key, value):
    app.store.commit(encode_put(key.encode(), value.encode()))
    return app.store.state.revision


def fail(app, name="rollouts/a", prefix="shop/", relative_name=b"v"):
    """Leave the failure of a host that has stopped, and return the revision of the bad value."""
    good, bad = put(app, "shop/v", "good"), put(app, "shop/v", "bad")
    digests = {prefix: digest_of({relative_name: b"bad"})}
    failure = Attempt("1", "web1", bad, digests, [prefix], good=good, error="no", version=bad)
    put(app, f"{name}/attempts/1", encode(failure))
    return bad


def get(app, user="admin", query=""):
    response = app.request(user, "GET", f"/rollouts{query}")
    assert response.status_code == 200, response.text
    return response.json


def commands_of(rollout):
    return [" ".join(each["command"]["words"]) for each in rollout["steps"] if each["command"]]


def test_a_failure_names_its_change_and_ends_with_the_bad_value(app):
    bad = fail(app)
    (rollout,) = get(app)["rollouts"]
    assert (rollout["state"], rollout["change"]["first"]["revision"]) == ("failed", bad)
    assert commands_of(rollout) == [f"revert shop/ --to {bad - 1}", "rollout rollouts/a --retry"]
    put(app, "shop/v", "better")
    (rollout,) = get(app)["rollouts"]
    assert (rollout["state"], rollout["hosts"], rollout["steps"]) == ("waiting", [], [])


def test_a_single_key_is_compared_too_and_without_its_neighbours(app):
    put(app, "shop/v.bak", "")
    bad = fail(app, prefix="shop/v\0", relative_name=b"")
    assert commands_of(get(app)["rollouts"][0])[0] == f"undo {bad} --prefix=shop/v"
    assert "anchor_rollout_failed{" in app.request("admin", "GET", "/metrics").text
    put(app, "shop/v", "better")
    assert get(app)["rollouts"][0]["state"] == "waiting"
    assert "anchor_rollout_failed{" not in app.request("admin", "GET", "/metrics").text


def test_a_caller_learns_nothing_about_keys_that_it_may_not_read(app):
    fail(app, "rollouts/b")
    fail(app)
    app.add_user("some", Permissions((prefix_range(b"rollouts/a/"),)))
    before = get(app, "some")
    (rollout,) = before["rollouts"]
    assert (before["restricted"], rollout["verified"], rollout["change"]) == (True, False, None)
    assert commands_of(rollout) == ["rollout rollouts/a"]
    put(app, "shop/v", "better")
    assert get(app, "some") == before
    assert not get(app, "some", "?name=rollouts/a")["restricted"]
    nothing = {"rollouts": [], "restricted": True, "truncated": False}
    assert get(app, "outsider") == get(app, "some", "?name=rollouts/b") == nothing


@pytest.mark.parametrize("has_turn", [False, True])
@pytest.mark.parametrize("may_read_turns", [False, True])
def test_an_attempt_has_failed_only_if_its_turn_is_seen_to_be_over(app, has_turn, may_read_turns):
    revision = put(app, "shop/v", "new")
    attempt = Attempt("1", "web1", revision, {"shop/": digest_of({b"v": b"new"})}, ["shop/"])
    put(app, "rollouts/a/attempts/1", encode(attempt))
    if has_turn:
        put(app, "rollouts/a/turn/1", "")
    readable = b"rollouts/" if may_read_turns else b"rollouts/a/attempts/"
    app.add_user("some", Permissions((prefix_range(readable),), sees_state=True))
    has_failed = may_read_turns and not has_turn
    assert ("failed" in [each["state"] for each in get(app, "some")["rollouts"]]) == has_failed


def test_a_name_selects_one_rollout_anywhere(app):
    for name in ("fleet", "fleet/hosts/nested", "fleet2"):
        fail(app, name)
    assert get(app)["rollouts"] == []
    assert [each["name"] for each in get(app, query="?name=fleet/")["rollouts"]] == ["fleet"]
    assert app.request("admin", "GET", "/rollouts?name=").status_code == 400


@pytest.mark.parametrize(
    "bound", [(local_rollouts, "MAX_KEYS", 2), (rollout_reports, "MAX_ROLLOUTS", 1)]
)
def test_the_list_is_bounded_and_has_only_whole_rollouts(app, monkeypatch, bound):
    monkeypatch.setattr(*bound)
    for name, host in ("a", "1"), ("b", "1"), ("b", "2"):
        put(app, f"rollouts/{name}/hosts/{host}", encode(Status(host)))
    found = get(app)
    assert [each["name"] for each in found["rollouts"]] == ["rollouts/a"]
    assert found["truncated"]


def test_a_slow_search_of_the_history_blames_nothing(app, monkeypatch):
    fail(app)
    monkeypatch.setattr(rollout_reports, "HISTORY_SECONDS", 0)
    (rollout,) = get(app)["rollouts"]
    assert (rollout["state"], rollout["change"]) == ("failed", None)
    assert commands_of(rollout) == ["rollout rollouts/a"]
