"""Notifications to the service manager, over a real socket."""

from __future__ import annotations

from pathlib import Path

import pytest

from anchor.system.sd_notify import ServiceManager
from tests.support.programs.fake_systemd import FakeServiceManager


@pytest.mark.parametrize("abstract", [False, True])
def test_notifications_are_sent_and_the_variables_are_hidden_until_restored(
    tmp_path: Path, *, abstract: bool
) -> None:
    with FakeServiceManager(tmp_path / "notify", abstract=abstract) as manager:
        environ = {"PATH": "/bin", **manager.variables}
        service = ServiceManager(environ)
        assert environ == {"PATH": "/bin"}
        assert service.is_enabled
        assert service.watchdog_seconds == manager.watchdog_seconds
        service.notify("READY=1", "STATUS=serves Größe")
        assert manager.receive().lines == ["READY=1", "STATUS=serves Größe"]
        environ.update(service.variables)
        assert environ == {"PATH": "/bin", **manager.variables}


def test_missing_or_invalid_socket_is_ignored(tmp_path: Path) -> None:
    for address in ("", str(tmp_path / "gone"), "x" * 200):
        service = ServiceManager({"NOTIFY_SOCKET": address})
        service.notify("READY=1")
        assert service.is_enabled == bool(address)
    assert not ServiceManager({}).is_enabled
    assert ServiceManager({"WATCHDOG_USEC": "soon"}).watchdog_seconds == 0
