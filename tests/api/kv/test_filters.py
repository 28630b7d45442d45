"""The ``contains`` and ``readable`` filters of a listing."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import pytest

from anchor.node.reads import listing
from anchor.security.access_policy import NO_CALLER, current_caller
from anchor.security.permissions import Permissions, prefix_range, single_key_range
from tests.support.api.secured_app import SecuredApp
from tests.support.api.stores import NodeStore

KEYS = ["a/1", "a/2", "a/secret/1", "b/Key", "b/x/1", "b/x/2", "c/1", "d/key", "d/keys"]


@pytest.fixture
def app(store: NodeStore) -> Iterator[SecuredApp]:
    app = SecuredApp(store)
    write(app, {"delete": "app/k"}, *({"put": key, "value": "v" * 100} for key in KEYS))
    grants = single_key_range(b"a/2"), prefix_range(b"b/"), single_key_range(b"d/key")
    app.add_user("some", Permissions((*grants, prefix_range(b"e/"), prefix_range(b"\xff"))))
    yield app
    current_caller.set(NO_CALLER)


def write(app: SecuredApp, *operations: dict[str, str]) -> Any:
    return app.request("admin", "POST", "/txn", json.dumps({"then": operations})).json["revision"]


def pages(app: SecuredApp, user: str, query: str) -> list[list[str]]:
    found: list[list[str]] = []
    after = ""
    while after is not None:
        page = app.request(user, "GET", f"/kv?{query}&after={after}").json
        found.append([entry.get("key") or entry["prefix"] for entry in page["entries"]])
        after = page["next"]
    return found


def test_contains_matches_anywhere_in_the_key_and_ignores_case(app: SecuredApp) -> None:
    assert pages(app, "admin", "contains=kEY") == [["b/Key", "d/key", "d/keys"]]
    assert pages(app, "admin", "contains=k&limit=2") == [["b/Key", "d/key"], ["d/keys"]]
    assert pages(app, "admin", "contains=b/x&prefix=b/") == [["b/x/1", "b/x/2"]]


@pytest.mark.parametrize(("bound", "value"), [("SEARCH_KEYS", 2), ("SEARCH_BYTES", 200)])
def test_a_search_does_bounded_work_per_page(
    app: SecuredApp, monkeypatch: pytest.MonkeyPatch, bound: str, value: int
) -> None:
    monkeypatch.setattr(listing, bound, value)
    assert pages(app, "admin", "contains=key") == [[], ["b/Key"], [], ["d/key", "d/keys"]]


@pytest.mark.parametrize("query", ["contains=a&delimiter=/", "readable=1"])
def test_invalid_filters_are_rejected(app: SecuredApp, query: str) -> None:
    assert app.request("admin", "GET", f"/kv?{query}").json["code"] == "bad_request"


def test_readable_lists_only_the_granted_keys(app: SecuredApp) -> None:
    granted = ["a/2", "b/Key", "b/x/1", "b/x/2", "d/key"]
    assert pages(app, "some", "readable=true") == [granted]
    assert pages(app, "some", "readable=true&limit=1") == [[key] for key in granted]
    assert pages(app, "some", "readable=true&delimiter=/") == [["a/", "b/", "d/"]]
    assert pages(app, "some", "readable=true&delimiter=/&prefix=a/") == [["a/2"]]
    assert pages(app, "some", "readable=true&prefix=c/") == [[]]
    assert pages(app, "monitor", "readable=true") == [[]]
    assert pages(app, "admin", "readable=true") == [KEYS]


def test_readable_applies_to_an_older_revision(app: SecuredApp) -> None:
    revision = write(app, {"delete": "b/x/1"})
    write(app, {"delete": "a/", "prefix": True}, {"put": "b/new", "value": ""})  # type: ignore[dict-item]
    listed = pages(app, "some", f"readable=true&revision={revision}")
    assert listed == [["a/2", "b/Key", "b/x/2", "d/key"]]


def test_the_cursor_of_a_search_is_never_a_hidden_key(
    app: SecuredApp, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(listing, "SEARCH_KEYS", 1)
    page = app.request("some", "GET", "/kv?readable=true&contains=secret").json
    assert (page["entries"], page["next"]) == ([], "a/2")


def test_a_slow_listing_of_the_past_reports_progress_only_on_request(
    app: SecuredApp, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(listing, "PAGE_SECONDS", 0)
    monkeypatch.setattr("anchor.fsm.mvcc.changed_keys.STEP_CHANGES", 1)
    revision = write(app, {"delete": "b/Key"})
    for number in range(4):
        write(app, {"put": f"b/{number}", "value": ""})
    target = f"/kv?prefix=b/&revision={revision}&readable=true&progress=true"
    found = [app.request("some", "GET", target).json for _ in range(5)]
    assert [page.get("progress") for page in found] == [0.25, 0.5, 0.75, 1.0, None]
    assert [(len(page["entries"]), page["next"]) for page in found] == [(0, "")] * 4 + [(2, None)]
    assert pages(app, "some", f"prefix=b/x&revision={revision + 1}") == [["b/x/1", "b/x/2"]]


@pytest.mark.parametrize("progress", ["true", "false"])
def test_a_listing_of_the_distant_past_does_not_scan_the_changes_of_other_prefixes(
    app: SecuredApp, monkeypatch: pytest.MonkeyPatch, progress: str
) -> None:
    monkeypatch.setattr("anchor.node.reads.snapshot.MAX_UNDONE_REVISIONS", 0)
    monkeypatch.setattr("anchor.fsm.queries.old_listing.MIN_REVISIONS", 0)
    monkeypatch.setattr("anchor.fsm.queries.old_listing.REVISION_COST", 10_000)
    monkeypatch.delattr("anchor.fsm.ChangedKeys.advance")
    revision = write(app, {"delete": "b/x/1"}) - 1
    write(app, {"put": "b/x/3", "value": ""})
    query = f"prefix=b/x&revision={revision}&progress={progress}"
    assert pages(app, "some", query) == [["b/x/1", "b/x/2"]]
