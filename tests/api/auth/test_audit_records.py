"""What audit records contain, and which tokens raise the alert about their expiry."""

import json
import logging
import time

import pytest

from anchor.api.app import etcd_service
from anchor.api.auth import audit
from anchor.api.limits import Limits
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import EtcdError
from anchor.etcd.gateway.paths import PATHS
from anchor.node.events import Events
from anchor.security.access_policy import (
    AUDITED_REQUIREMENTS,
    CALL_REQUIREMENTS,
    NO_CALLER,
    current_caller,
)
from anchor.security.permissions import Permissions
from anchor.security.users import Token, hash_token, token_id, token_record_name
from tests.support.api.secured_app import AFTER_AUTH_ENABLE, SecuredApp

ADMIN_ID = token_id(hash_token(b"admin"))


@pytest.fixture
def app(store):
    yield SecuredApp(store, AFTER_AUTH_ENABLE)
    current_caller.set(NO_CALLER)


@pytest.fixture
def records(caplog):
    """A function that returns the lines of the audit log."""
    caplog.set_level(logging.INFO)
    return lambda: [each for each in caplog.records if hasattr(each, "sequence")]


def test_a_long_request_is_recorded_whole(app, records):
    body = json.dumps({"grant": {"read": [{"prefix": f"anchor_{n}/"} for n in range(300)]}})
    app.request("admin", "POST", "/users/ann", body)
    assert "".join(each.message for each in records()).endswith(f"POST /users/ann {body}: 200")
    assert [(each.sequence, each.part) for each in records()] == [(n, f"{n}/3") for n in (1, 2, 3)]


def test_every_administrative_etcd_call_has_one_record(app, records):
    for path, method in PATHS.items():
        if CALL_REQUIREMENTS[method.name] in AUDITED_REQUIREMENTS and not method.is_streaming:
            before = len(records())
            app.request("admin", "POST", f"/v3/{path}", "{}")
            (record,) = records()[before:]
            assert f"etcd's call {method.name} {{}}: " in record.message
            assert (record.user, record.token) == ("admin", ADMIN_ID)
    assert records()


def call_as_admin(app, name, request):
    app.authorizer.authorize(b"admin", None)
    getattr(etcd_service(app.authorized_store, Limits(request_timeout=60.0)), name)(request)


@pytest.mark.parametrize(
    "act",
    [
        lambda app: app.request("admin", "DELETE", f"/tokens/{ADMIN_ID}"),
        lambda app: call_as_admin(app, "user_delete", pb.AuthUserDeleteRequest(name="admin")),
        lambda app: call_as_admin(app, "auth_disable", pb.AuthDisableRequest()),
    ],
)
def test_a_user_that_ends_its_own_access_is_named(app, records, act):
    act(app)
    assert [(each.user, each.token) for each in records()] == [("admin", ADMIN_ID)]


def test_secrets_in_the_wrong_place_are_not_recorded(app, records):
    app.request("admin", "POST", "/users/ann", '{"password": "5ec2e7"}')
    with pytest.raises(EtcdError, match="already exists"):
        call_as_admin(app, "user_add", pb.AuthUserAddRequest(name="root", password="5ec2e7"))  # noqa: S106 - made up
    app.request("admin", "POST", "/v3/cluster/member/add", '{"peerURLs": ["http://a:5ec2e7@"]}')
    app.request("admin", "DELETE", f"/tokens/plain_login_root:{'5ec2e700' * 8}")
    app.request(None, "POST", "/v3/auth/authenticate", '{"name": "5ec2e7", "password": "root"}')
    app.request("5ec2e7", "GET", "/kv/k")
    assert [each.token for each in records()] == [ADMIN_ID] * 4 + ["", ""]
    assert "5ec2e7" not in str([(each.message, each.user) for each in records()])


def test_a_user_name_cannot_pass_for_another_user(app, records):
    app.add_user("root at ::1", Permissions(administers=True))
    app.request("root at ::1", "DELETE", "/users/one")
    assert records()[0].message.startswith('"root at ::1" at ')


def test_repeated_logins_are_counted(app, records):
    for _ in range(4):
        app.request(None, "POST", "/v3/auth/authenticate", '{"name": "admin", "password": "admin"}')
    app.authorizer.audit.flush()
    assert [(each.token, each.count) for each in records()] == [(ADMIN_ID, 1), (ADMIN_ID, 3)]


def test_reads_beyond_the_memory_limit_are_all_counted_and_are_no_events(records, monkeypatch):
    monkeypatch.setattr(audit, "MAX_REPEAT_BYTES", 2000)
    events, timers = Events(), []
    log = audit.AuditLog(events, lambda _seconds, call: timers.append(call))
    for number in range(300):
        log.record_read(f"the key {number // 3}")
        assert len(log._repeats) <= 5
    timers.pop()()
    assert [each.count for each in records() if "the key 42" in each.message] == [1, 2]
    assert (sum(each.count for each in records()), timers, events.after(0)) == (300, [], [])


def test_the_counts_of_many_keys_are_written_in_small_batches(records):
    timers = []
    log = audit.AuditLog(Events(), lambda _seconds, *call: timers.append(call))
    for number in range(220):
        log.record_read(f"the key {number // 2}")
    for function, *arguments in timers:
        before = len(records())
        function(*arguments)
        assert len(records()) - before <= 20
    assert len(records()) == 220


@pytest.mark.costly
@pytest.mark.parametrize(
    ("ttl_days", "days_left", "count"),
    [(90, 8, 0), (90, 6, 1), (90, -1, 1), (90, -8, 0), (7, 6, 0), (7, 1, 1), (1, 0.1, 0)],
)
def test_only_long_lived_tokens_near_their_expiry_raise_the_alert(app, ttl_days, days_left, count):
    expires = int(time.time() + days_left * 86_400)
    token = Token("reader", expires - ttl_days * 86_400, expires)
    app.set_access(token_record_name(hash_token(b"expiring")), token.encode())
    metrics = app.request("monitor", "GET", "/metrics").text
    assert f"\nanchor_auth_tokens_expiring {count}.0\n" in metrics
