"""Warnings about clients that rely on permissive mode."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.api.net.permissive_warnings import REPEAT_SECONDS, PermissiveModeWarner
from anchor.security.access_policy import NO_CALLER, Policy, current_caller
from tests.api.callers import Door

if TYPE_CHECKING:
    import pytest


def test_each_place_is_named_now_and_then(caplog: pytest.LogCaptureFixture) -> None:
    now = 5.0
    unready = PermissiveModeWarner("sends no token", lambda: now)
    for now in (5.0, 6.0, 5.0 + REPEAT_SECONDS):  # noqa: B007 - the clock reads it
        for place in ("10.0.0.1", "10.0.0.2"):
            unready.warn(place)
    said = [record.getMessage().partition(" yet")[0] for record in caplog.records]
    assert said == ["10.0.0.1 sends no token", "10.0.0.2 sends no token"] * 2


def test_who_brings_no_token_is_named_while_that_is_allowed(
    caplog: pytest.LogCaptureFixture,
) -> None:
    door = Door(Policy(is_permissive=True))
    for user, path in ((None, "/livez"), ("reader", "/kv/app/k")):
        door.ask(user, "GET", path)
    assert "token yet" not in caplog.text
    door.ask(None, "GET", "/kv/app/k")
    current_caller.set(NO_CALLER)
    assert "sends no token yet" in caplog.text
