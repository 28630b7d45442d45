"""Failed rollouts in ``/metrics``."""

import re

import pytest

from anchor.api.admin import key_searches
from anchor.conventions.rollouts import CURRENT, FAILED, WAITING, Attempt, Status, digest_of, encode
from anchor.diagnostics import failed_rollouts
from anchor.fsm import encode_put
from anchor.security.access_policy import NO_CALLER, current_caller
from anchor.security.permissions import Permissions, prefix_range
from tests.support.api.secured_app import SecuredApp

BAD, GOOD = ({"shop/": digest_of({b"v": value})} for value in (b"bad", b"good"))
FAILURE = encode(Attempt("1", "web1", 2, BAD, ["shop/"], error="it exited")).encode()


@pytest.fixture
def app(store, monkeypatch):
    monkeypatch.setattr(key_searches, "WAIT_SECONDS", 30)
    app = SecuredApp(store)
    app.store.commit(encode_put(b"shop/v", b"bad"), encode_put(b"rollouts/a/attempts/1", FAILURE))
    yield app
    current_caller.set(NO_CALLER)


def failed(app, user="admin"):
    text = app.request(user, "GET", "/metrics").text
    return re.findall(r'anchor_rollout_failed\{rollout="rollouts/(.*)"\} 1', text)


def test_a_failure_is_searched_for_once_and_clears_with_the_keys(app, monkeypatch):
    assert failed(app) == ["a"]
    with monkeypatch.context() as patch:
        for name in ("parse_record", "current_digest", "Rollout"):
            patch.delattr(failed_rollouts, name)
        app.store.commit(encode_put(b"other", b""))
        assert failed(app) == ["a"]
    app.store.commit(encode_put(b"shop/v", b"good"))
    assert failed(app) == []


def test_a_scrape_needs_only_the_records_and_sees_no_other_rollout(app):
    for name, prefix in ("all", b"rollouts/"), ("some", b"rollouts/b/"), ("none", b"shop/"):
        app.add_user(name, Permissions((prefix_range(prefix),), sees_state=True))
    for status, expected in (
        (Status("web1", FAILED, prefixes=BAD, attempt="1"), ["a"]),
        (Status("web1", CURRENT, prefixes=GOOD), []),
    ):
        app.store.commit(encode_put(b"rollouts/a/hosts/web1", encode(status).encode()))
        assert [failed(app, user) for user in ("all", "some", "none")] == [expected, [], []]


def test_a_pause_is_reported_until_it_ends_but_the_wait_for_a_turn_is_not(app):
    app.add_user("all", Permissions((prefix_range(b"rollouts/"),), sees_state=True))
    for reason, expected in ("", []), ("web2 has crashed", ["b"]), ("", []):
        status = Status("web1", WAITING, error=reason, prefixes=BAD)
        app.store.commit(encode_put(b"rollouts/b/hosts/web1", encode(status).encode()))
        text = app.request("all", "GET", "/metrics").text
        assert re.findall(r'anchor_rollout_paused\{rollout="rollouts/(.*)"\} 1', text) == expected


def test_every_failure_has_a_label_of_bounded_length(app):
    keys = (b'rollouts/%d"\xff\n%b/attempts/1' % (n, b"x" * 500) for n in range(30))
    app.store.commit(*(encode_put(key, FAILURE) for key in keys))
    names = failed(app)
    assert len(names) == 31
    assert max(map(len, names)) < 220


def test_a_late_crash_counts_although_all_running_hosts_are_current(app):
    app.add_user("all", Permissions((prefix_range(b"rollouts/"),), sees_state=True))
    status = encode(Status("web2", CURRENT, prefixes=BAD))
    app.store.commit(encode_put(b"rollouts/a/hosts/web2", status.encode()))
    assert failed(app) == failed(app, "all") == ["a"]


def test_a_record_with_an_impossible_prefix_hides_no_other_rollout(app):
    record = encode(Attempt("1", "web1", 2, {"": "", "x" * 100_000: ""}, error="it exited"))
    app.store.commit(encode_put(b"rollouts/b/attempts/1", record.encode()))
    assert failed(app) == ["a"]
