"""When a node fetches an issuer's keys, and what it stores. Time is virtual."""

import gevent
import pytest
from gevent.event import Event

from anchor.api.auth import issuer_keys
from anchor.replica.errors import UpgradeInProgress
from anchor.security.issuers import Issuer, key_ids
from anchor.security.jwts import usable_keys
from anchor.security.users import FETCHED_KEYS, ISSUER, encode_issuer, encode_keys
from tests.support.api.secured_app import USERS, SecuredApp
from tests.support.clock import Clock
from tests.support.security.issuers import FakeIssuer
from tests.support.waiting import run_until

OLD, NEW, NEWER = (FakeIssuer(key_id=each) for each in ("old", "new", "newer"))
SETTINGS = ISSUER + b"corp", encode_issuer(Issuer("corp", OLD.url, ["anchor"]))


def keys_record(signer):
    return FETCHED_KEYS + b"corp", encode_keys(usable_keys(signer.key_set))


class App(SecuredApp):
    """A download returns the keys of ``serving``, or fails if that is None, once it is allowed."""

    def __init__(self, store):
        super().__init__(store)
        self.set_access(*SETTINGS)
        self.set_access(*keys_record(OLD))
        self.grant("corp:ann", USERS["reader"])
        self.serving, self.downloads, self.may_respond = OLD, 0, Event()
        self.may_respond.set()
        self.keys = self.authorized_store.issuer_keys
        self.keys.clock, self.keys.download = Clock(), self._download
        self.authorizer.access.on_unknown_key = self.keys.on_unknown_key

    def _download(self, _issuer):
        self.downloads += 1
        self.may_respond.wait()
        return usable_keys(self.serving.key_set) if self.serving else "it is down"

    def poll_at(self, seconds):
        """Poll, wait for the fetch, and return the number of downloads so far."""
        self.keys.clock.now = seconds
        self.keys.poll()
        gevent.joinall([each.latest for each in self.keys._fetches.values() if each.latest])
        return self.downloads

    def status_for(self, signer):
        return self.request(signer.token(), "GET", "/kv/app/k").status_code

    def stored(self):
        return key_ids(self.user_admin.latest_accounts().fetched_keys.get("corp", []))

    def findings(self):
        findings = self.request("monitor", "GET", "/doctor").json["findings"]
        return [
            (each["result"], each["message"]) for each in findings if each["check"] == "issuers"
        ]


@pytest.fixture
def app(store):
    return App(store)


def test_the_leader_fetches_every_five_minutes_and_writes_only_changes(app, store):
    version = store.machine.access_version
    assert [app.poll_at(seconds) for seconds in (0, 299, 300)] == [1, 1, 2]
    assert store.machine.access_version == version
    assert app.status_for(OLD) == 200
    app.serving = NEW
    app.poll_at(600)
    assert app.stored() == ["new"]
    assert (app.status_for(OLD), app.status_for(NEW)) == (401, 200)


def test_a_follower_fetches_only_for_a_token_and_until_that_has_worked(app, store):
    store.state.leader_id, app.serving = "node2", None
    assert app.poll_at(0) == 0
    assert app.status_for(NEW) == 401
    app.serving = NEW
    assert [app.poll_at(seconds) for seconds in (29, 30, 1000)] == [1, 2, 2]


def test_pinned_keys_are_never_fetched(app):
    app.set_access(*OLD.record())
    assert app.status_for(NEW) == 401
    assert app.poll_at(1000) == 0


def test_the_first_token_with_a_rotated_key_works_even_just_after_a_regular_fetch(app):
    app.poll_at(0)
    app.serving = NEW
    assert app.status_for(NEW) == 200


def test_an_issuer_fetches_a_new_key_that_another_with_its_url_already_has(app):
    app.set_access(ISSUER + b"apps", encode_issuer(Issuer("apps", OLD.url, ["other"])))
    app.set_access(FETCHED_KEYS + b"apps", keys_record(NEW)[1])
    app.serving = NEW
    assert (app.status_for(NEW), app.downloads) == (200, 1)


def test_issuers_with_one_url_and_different_keys_fetch_only_for_a_rejected_token(app):
    app.set_access(ISSUER + b"apps", encode_issuer(Issuer("apps", OLD.url, ["anchor"])))
    app.set_access(FETCHED_KEYS + b"apps", keys_record(NEW)[1])
    assert (app.status_for(OLD), app.downloads) == (200, 0)
    app.serving = NEW
    for _ in range(3):
        assert "audience vault" in app.request(OLD.token(aud="vault"), "GET", "/members").text
    assert (app.status_for(OLD), app.downloads) == (200, 1)


def test_unknown_keys_cause_one_fetch_in_ten_seconds(app):
    for tenth in range(110):
        app.keys.clock.now = tenth / 10
        assert app.request(OLD.token({"kid": str(tenth)}), "GET", "/members").status_code == 401
        assert app.downloads == 1 + (tenth >= 100)


def test_waiting_requests_share_a_fetch(app, monkeypatch):
    monkeypatch.setattr(issuer_keys, "MAX_WAIT_SECONDS", 60)
    app.serving = NEW
    app.may_respond.clear()
    requests = [gevent.spawn(app.status_for, NEW) for _ in range(20)]
    run_until(lambda: app.downloads or None)
    assert app.status_for(OLD) == 200
    app.may_respond.set()
    assert ({each.get() for each in requests}, app.downloads) == ({200}, 1)


def test_a_hung_fetch_holds_no_request_and_is_not_started_twice(app, monkeypatch):
    monkeypatch.setattr(issuer_keys, "MAX_WAIT_SECONDS", 0.01)
    app.may_respond.clear()
    for seconds in (0, 1000):
        app.keys.clock.now = seconds
        app.keys.poll()
        assert app.status_for(NEW) == 401
    app.may_respond.set()
    assert app.poll_at(1000) == 1


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ((SETTINGS[0], encode_issuer(Issuer("corp", "https://b.example.com", ["a"]))), "old"),
        ((SETTINGS[0], b""), "old"),
        (keys_record(NEWER), "newer"),
    ],
    ids=["another URL", "removed", "another node's fetch"],
)
def test_a_fetch_does_not_overwrite_a_change_that_has_overtaken_it(app, change, expected):
    app.serving = NEW
    app.may_respond.clear()
    app.keys.poll()
    app.set_access(*change)
    app.may_respond.set()
    app.keys._fetches["corp"].latest.get()
    assert app.stored() == [expected]


def test_an_outage_keeps_the_old_keys_and_doctor_reports_it_after_15_minutes(app, caplog):
    app.serving = None
    assert [app.poll_at(seconds) for seconds in (0, 29, 30, 899)] == [1, 1, 2, 3]
    assert [result for result, _ in app.findings()] == ["pass"]
    app.poll_at(900)
    [(result, message)] = app.findings()
    assert (result, app.status_for(OLD)) == ("warn", 200)
    assert "corp may be old, because node1 has failed to fetch them for 15" in message
    assert caplog.text.count("cannot update the keys of the issuer corp: it is down") == 1
    app.serving = OLD
    app.poll_at(930)
    assert [result for result, _ in app.findings()] == ["pass"]


def test_keys_that_could_not_be_stored_are_fetched_again_soon(app, store):
    app.serving, store.error = NEW, UpgradeInProgress()
    app.poll_at(0)
    store.error = None
    app.poll_at(30)
    assert app.stored() == ["new"]


def test_without_an_issuer_there_is_no_finding_and_no_timer(app, monkeypatch):
    app.set_access(SETTINGS[0], b"")
    assert app.findings() == []
    timeouts = []

    class RecordingEvent(Event):
        def wait(self, timeout=None):
            timeouts.append(timeout)
            raise gevent.GreenletExit

    monkeypatch.setattr(issuer_keys, "Event", RecordingEvent)
    gevent.spawn(app.keys.run).get()
    assert timeouts == [None]
