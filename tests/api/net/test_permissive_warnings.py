"""Warnings about clients that rely on permissive mode."""

from __future__ import annotations

import pytest

from anchor.api.net.permissive_warnings import REPEAT_SECONDS, PermissiveModeWarner
from anchor.security.access_policy import NO_CALLER, Policy, current_caller
from tests.support.api.secured_app import SecuredApp
from tests.support.api.stores import NodeStore


def test_each_address_is_logged_once_per_interval(caplog: pytest.LogCaptureFixture) -> None:
    now = 5.0
    warner = PermissiveModeWarner("sends no token", lambda: now)
    for now in (5.0, 6.0, 5.0 + REPEAT_SECONDS):  # noqa: B007 - the clock reads it
        for address in ("10.0.0.1", "10.0.0.2"):
            warner.warn(address)
    logged = [record.getMessage().partition(" yet")[0] for record in caplog.records]
    assert logged == ["10.0.0.1 sends no token", "10.0.0.2 sends no token"] * 2


def test_clients_without_a_token_are_logged_except_probes(
    store: NodeStore,
    caplog: pytest.LogCaptureFixture,
) -> None:
    app = SecuredApp(store, Policy(is_permissive=True))
    for user, path in ((None, "/livez"), ("reader", "/kv/app/k")):
        app.request(user, "GET", path)
    assert "token yet" not in caplog.text
    app.request(None, "GET", "/kv/app/k")
    current_caller.set(NO_CALLER)
    assert "sends no token yet" in caplog.text
