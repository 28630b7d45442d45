"""User and token administration, and the access records that a node maintains itself."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest

from anchor.api.auth.user_admin import AccessReconciler
from anchor.security.access_policy import NO_CALLER, Policy, current_caller
from anchor.security.users import OPEN, USER, hash_token
from tests.api.callers import Door

if TYPE_CHECKING:
    from collections.abc import Iterator

    from falcon.testing import Result


@pytest.fixture
def door() -> Iterator[Door]:
    yield Door()
    current_caller.set(NO_CALLER)


def ask(door: Door, method: str, path: str, content: object = None) -> Result:
    """Send a request as the administrator."""
    return door.ask("admin", method, path, "" if content is None else json.dumps(content))


def test_a_token_is_told_once_and_works_at_once(door: Door) -> None:
    grants = {"read": [{"prefix": "app/"}], "write": [{"key": "app/k"}]}
    answer = ask(door, "POST", "/users/billing/tokens", grants)
    assert answer.status_code == 201
    token = answer.json["token"]
    assert token.startswith("anchor_")
    assert len(token) == 50
    assert door.ask(token, "GET", "/kv?prefix=app/").status_code == 200
    assert door.ask(token, "PUT", "/kv/app/k", "x").status_code == 200
    assert door.ask(token, "PUT", "/kv/app/other", "x").status_code == 403
    user = ask(door, "GET", "/users/billing").json
    assert user["read"] == [{"prefix": "app/"}]
    assert user["write"] == [{"key": "app/k"}]
    assert [each["id"] for each in user["tokens"]] == [answer.json["id"]]
    assert not any(token.encode() in record for record in door.store.content().values())
    assert token not in ask(door, "GET", "/users").text


def test_a_second_token_gives_the_same_rights_or_none_is_made(door: Door) -> None:
    assert ask(door, "POST", "/users/reader/tokens").status_code == 201
    same = {"read": [{"prefix": "app/"}]}
    assert ask(door, "POST", "/users/reader/tokens", same).status_code == 201
    refused = ask(door, "POST", "/users/reader/tokens", {"admin": True})
    assert (refused.status_code, refused.json["code"]) == (409, "user_exists")
    assert len(ask(door, "GET", "/users/reader").json["tokens"]) == 3


def test_a_token_that_is_taken_back_is_as_any_wrong_one(door: Door) -> None:
    answer = ask(door, "POST", "/users/reader/tokens").json
    assert ask(door, "DELETE", f"/tokens/{answer['id']}").status_code == 200
    assert door.ask(answer["token"], "GET", "/kv/app/k").status_code == 401
    assert door.ask("reader", "GET", "/kv/app/k").status_code == 200
    assert ask(door, "DELETE", "/users/reader").status_code == 200
    assert door.ask("reader", "GET", "/kv/app/k").status_code == 401
    assert ask(door, "DELETE", "/users/reader").status_code == 404
    assert ask(door, "DELETE", f"/tokens/{answer['id']}").status_code == 404


def test_rights_of_a_running_user_are_granted_and_revoked(door: Door) -> None:
    """Revoking something that was not granted rejects the whole change."""
    both = {"grant": {"write": [{"prefix": "app/"}]}, "revoke": {"read": [{"prefix": "app/"}]}}
    assert ask(door, "POST", "/users/reader", both).status_code == 200
    assert door.ask("reader", "GET", "/kv/app/k").status_code == 403
    assert door.ask("reader", "PUT", "/kv/app/k", "x").status_code == 200
    wrong = {"grant": {"state": True}, "revoke": {"read": [{"prefix": "app"}]}}
    refused = ask(door, "POST", "/users/reader", wrong)
    assert (refused.status_code, "no such grant" in refused.json["detail"]) == (400, True)
    assert door.ask("reader", "GET", "/status").status_code == 403


def test_an_administrator_who_is_removed_meanwhile_changes_nothing_more(
    door: Door, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise an administrator who was just removed could create a new account."""
    write = door.store.write

    def be_second(command: bytes, key: bytes | None, timeout_seconds: float) -> object:
        monkeypatch.setattr(door.store, "write", write)
        door.set_access(USER + b"admin", b"")
        return write(command, key, timeout_seconds)

    monkeypatch.setattr(door.store, "write", be_second)
    assert door.ask("admin", "POST", "/users/me/tokens", '{"admin":true}').status_code == 401
    assert "me" not in door.registrar.access.accounts.users


def test_the_last_administrator_stays(door: Door) -> None:
    mine = ask(door, "GET", "/users/admin").json["tokens"][0]["id"]
    for method, path, content in (
        ("DELETE", "/users/admin", None),
        ("DELETE", f"/tokens/{mine}", None),
        ("POST", "/users/admin", {"revoke": {"admin": True}}),
    ):
        answer = ask(door, method, path, content)
        assert (answer.status_code, answer.json["code"]) == (409, "last_administrator")
    assert ask(door, "POST", "/users/other/tokens", {"admin": True}).status_code == 201
    assert ask(door, "DELETE", f"/tokens/{mine}").status_code == 200


@pytest.mark.parametrize(
    ("path", "content", "detail"),
    [
        ("/users/a%2Fb/tokens", {}, "letters, digits"),
        ("/users/a/tokens", {"read": ["app/"]}, "not a JSON object"),
        ("/users/a/tokens", {"read": [{"prefix": "a", "key": "b"}]}, "either"),
        ("/users/a/tokens", {"read": [{"key": ""}]}, "empty"),
        ("/users/a/tokens", {"reads": []}, "there is no field"),
        ("/users/a", {"grant": 5}, "not a JSON object"),
        (
            "/users/a",
            {"grant": {"read": [{"prefix": "?", "encoding": "base64"}]}},
            "not valid base64",
        ),
    ],
)
def test_what_makes_no_sense_is_named(door: Door, path: str, content: object, detail: str) -> None:
    answer = ask(door, "POST", path, content)
    assert (answer.status_code, detail in answer.json["detail"]) == (400, True), answer.text


def introduce(door: Door, policy: Policy, token: bytes = b"") -> AccessReconciler:
    """Return the reconciler of a node with this policy and this administrator token."""
    members = {"members": [{"id": "node1"}, {"id": "node2"}]}
    door.store.members = lambda: members  # type: ignore[method-assign]
    door.judge.access.policy = policy
    return AccessReconciler(
        door.store, door.registrar, lambda: hash_token(token) if token else token
    )


def test_the_token_of_a_nodes_folder_makes_an_administrator_once(door: Door) -> None:
    """A revoked one does not return, but a new one is registered."""
    introduction = introduce(door, Policy(), b"first")
    introduction.poll()
    assert door.ask("first", "GET", "/users").status_code == 200
    ids = [each["id"] for each in ask(door, "GET", "/users/admin").json["tokens"]]
    assert ask(door, "DELETE", f"/tokens/{ids[-1]}").status_code == 200
    introduction.poll()
    assert door.ask("first", "GET", "/users").status_code == 401
    introduce(door, Policy(), b"second").poll()
    assert door.ask("second", "GET", "/users").status_code == 200


def test_a_cluster_without_an_administrator_says_what_to_do(door: Door) -> None:
    introduction = introduce(door, Policy())
    introduction.poll()
    door.set_access(USER + b"admin", b"")
    for _ in range(4):  # another node may be about to register one
        introduction.poll()
    assert not door.store.events.after(0)
    for _ in range(4):
        introduction.poll()
    (said,) = [event.message for event in door.store.events.after(0)]
    assert "anchor.pyz secure admin DIR" in said


def test_who_is_faster_than_the_next_look_is_let_in(door: Door) -> None:
    door.judge.on_unknown_token = introduce(door, Policy(), b"first").register_if_admin
    assert door.ask("other", "GET", "/users").status_code == 401
    door.store.speaks_history = False
    door.store.machine.revision = 0
    waits = door.ask("first", "GET", "/users")
    assert (waits.status_code, waits.json["code"]) == (503, "upgrade_in_progress")
    door.store.speaks_history = True
    assert door.ask("first", "GET", "/users").status_code == 200


def test_a_cluster_is_open_until_its_last_member_runs_without_that(door: Door) -> None:
    """Each member maintains its own record, and the others delete that of a removed member."""
    gate = door.judge.access
    introduce(door, Policy(is_permissive=True)).poll()
    assert gate.accounts.permissive_nodes == {"node1"}
    introduction = introduce(door, Policy())
    introduction.poll()
    assert not gate.accounts.permissive_nodes
    door.set_access(OPEN + b"gone", b"{}")
    introduction.poll()
    assert not gate.accounts.permissive_nodes
    said = [event.message for event in door.store.events.after(0) if event.kind == "node"]
    assert said == [
        "clients without a token have full access on every node: node1 runs permissive",
        "authorization is now enforced: no member is permissive",
    ]
