"""``GET /services``: what Prometheus and the console see."""

from __future__ import annotations

import json
import re
from contextlib import closing

import gevent
import pytest
from falcon.testing import StartResponseMock, create_environ

from anchor.event_loop import yielding
from anchor.fsm import encode_put
from anchor.node.reads import context
from anchor.replica.errors import NodeError, NoLeader, RequestTimeout
from anchor.security.access_policy import NO_CALLER, current_caller
from anchor.security.permissions import Permissions, prefix_range, single_key_range
from tests.support.api.secured_app import SecuredApp


@pytest.fixture
def app(store):
    yield SecuredApp(store)
    current_caller.set(NO_CALLER)


def put(app, *names, **fields):
    value = json.dumps({"host": "h", "port": 80} | fields).encode()
    return app.store.commit(*(encode_put(f"services/{name}".encode(), value) for name in names))


def names_in(groups):
    return ["{service}/{__meta_anchor_id}".format_map(each["labels"]) for each in groups]


def listed(app, user="admin", query=""):
    return names_in(app.request(user, "GET", f"/services{query}").json)


def stream(app, user="admin"):
    """Return the body of a response whose head has been produced."""
    environ = create_environ("/services", headers={"Authorization": f"Bearer {user}"})
    return closing(app.client.app(environ | {"RAW_URI": "/services"}, StartResponseMock()))


def test_each_instance_is_a_target_group(app):
    assert app.request("admin", "GET", "/services").json == []
    revision = put(app, "web/a", host="fd00::7", meta={"zone": "ü"}, since="2026-01-01T01:00+01:00")
    result = app.request("admin", "GET", "/services")
    labels = {"service": "web", "zone": "ü", "__meta_anchor_id": "a"}
    labels["__meta_anchor_since"] = "2026-01-01T00:00:00Z"
    assert result.json == [{"targets": ["[fd00::7]:80"], "labels": labels}]
    assert result.headers["Content-Type"] == "application/json"
    assert result.headers["X-Revision"] == str(revision)


def test_a_prefix_selects_whole_names_and_no_deeper_root(app):
    put(app, "web/a", "web-admin/b", "staging/web/c")
    assert listed(app) == ["web-admin/b", "web/a"]
    assert listed(app, query="?prefix=services/web") == ["web/a"]
    assert listed(app, query="?prefix=services/staging/") == ["web/c"]
    assert app.request("admin", "GET", "/services?name=web").status_code == 400


def test_any_metadata_gives_valid_labels_and_replaces_no_other(app):
    names = "service", "__address__", "_-scheme__", "1st", "a-b", "a_b", "a.b", "services"
    names += "job", "instance"
    put(app, "web/a", meta={name: name for name in names})
    (group,) = app.request("admin", "GET", "/services").json
    assert group["labels"] == {
        "service": "web", "meta_service": "service", "meta___address__": "__address__",
        "meta___scheme__": "_-scheme__", "meta_1st": "1st", "a_b": "a_b", "services": "services",
        "meta_job": "job", "meta_instance": "instance", "__meta_anchor_id": "a",
    }  # fmt: skip
    assert all(re.fullmatch(r"[a-zA-Z_]\w*", name) for name in group["labels"])


@pytest.mark.parametrize(
    ("reads", "expected"),
    [
        ((), []),
        ((prefix_range(b"other/"),), []),
        ((prefix_range(b"services/db/"),), ["db/a", "db/b"]),
        ((single_key_range(b"services/db/b"), prefix_range(b"services/w")), ["db/b", "web/a"]),
        (((b"a", b"services/db/b"),), ["db/a"]),
        (((b"services/db/b", None),), ["db/b", "web/a"]),
    ],
)
def test_only_what_the_caller_may_read_is_shown(app, reads, expected):
    put(app, "db/a", "db/b", "web/a")
    app.add_user("some", Permissions(reads, (prefix_range(b"services/"),)))
    assert listed(app, "some") == expected


def test_a_permission_that_is_revoked_during_the_wait_shows_nothing(app):
    put(app, "web/a")
    app.add_user("some", Permissions((prefix_range(b"services/"),)))
    app.store.before = lambda _: app.grant("some", Permissions())
    assert listed(app, "some") == []


def test_malformed_values_are_skipped_without_a_line_in_the_log(app, caplog):
    values = b"", b"\xff", b"[" * 9000, b"x" * 500_000, b'{"host": "a\\nb", "port": 1}'
    app.store.commit(*(encode_put(b"services/web/%d" % n, each) for n, each in enumerate(values)))
    put(app, "web/2a")
    caplog.clear()
    assert listed(app) == ["web/2a"]
    # On a busy machine, the node rightly warns of its late event loop.
    assert [each for each in caplog.messages if not each.startswith("the event loop ran")] == []


def test_a_node_that_cannot_read_gives_an_error_and_no_list(app, monkeypatch):
    app.store.error = NoLeader("there is no leader")
    for user in ("admin", "outsider"):
        assert app.request(user, "GET", "/services").status_code == 503
    app.store.error = None

    def give_up(_context):
        raise RequestTimeout("too many large reads are in progress on this node")

    monkeypatch.setattr(context.ReadContext, "try_scan_slot", give_up)
    assert app.request("admin", "GET", "/services").status_code >= 500


@pytest.mark.costly
@pytest.mark.parametrize("is_suspended", [False, True])
def test_a_long_list_is_streamed_from_one_revision(app, monkeypatch, is_suspended):
    names = [f"{service}/{n:04}" for service in ("db", "web") for n in range(1000)]
    put(app, *names)
    app.add_user("some", Permissions((prefix_range(b"services/db/"), prefix_range(b"services/w"))))
    monkeypatch.setattr(context, "STALL_SECONDS", 0)
    chunks = []
    with stream(app, "some") as body:
        for chunk in body:
            chunks.append(chunk)
            put(app, "web/0999", port=0)
            put(app, "web/new")
            if is_suspended:
                for each in list(app.store.node.store.reads._scanner._scanning):
                    each.reclaim()
                    assert each.snapshot is None
    assert names_in(json.loads(b"".join(chunks))) == names
    assert len(chunks) > 2
    assert max(map(len, chunks)) <= context.CHUNK_BYTES


def test_a_list_that_cannot_be_completed_does_not_end(app):
    put(app, *(f"db/{n}" for n in range(1000)), "web/a")
    app.add_user("some", Permissions((prefix_range(b"services/db/"), prefix_range(b"services/w"))))
    with stream(app, "some") as body:
        chunks = iter(body)
        next(chunks)
        app.grant("some", Permissions())
        with pytest.raises(NodeError):
            list(chunks)


def test_other_requests_run_while_values_are_skipped(app, monkeypatch):
    put(app, *(f"web/{n}" for n in range(100)), port=0)
    monkeypatch.setattr(yielding, "YIELD_INTERVAL_SECONDS", 0)
    with stream(app) as body:
        reader, turns = gevent.spawn(b"".join, body), 0
        reader.gr_context = gevent.getcurrent().gr_context.copy()
        while not reader.ready():
            yielding.Yielder().maybe_yield()
            turns += 1
    assert reader.get() == b"[]\n"
    assert turns >= 100


@pytest.mark.parametrize("method", ["GET", "HEAD"])
def test_a_response_releases_its_scan_slot(app, method):
    put(app, "web/a")
    for _ in range(10):
        assert app.request("admin", method, "/services").status_code == 200
    assert not any(each.snapshot for each in app.store.node.store.reads._scanner._scanning)
