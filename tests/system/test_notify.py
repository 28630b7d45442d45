"""Notifications to the service manager, over a real socket."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from anchor.system.sd_notify import ServiceManager
from tests.system.manager import Listening

if TYPE_CHECKING:
    from pathlib import Path


@pytest.mark.parametrize("abstract", [False, True])
def test_the_manager_is_told_and_no_child_can_speak_for_the_service(
    tmp_path: Path, *, abstract: bool
) -> None:
    with Listening(tmp_path / "notify", abstract=abstract) as manager:
        environ = {"PATH": "/bin", **manager.variables}
        service = ServiceManager(environ)
        assert environ == {"PATH": "/bin"}
        assert service.listens
        assert service.watchdog_seconds == manager.watchdog_seconds
        service.tell("READY=1", "STATUS=serves Größe")
        assert manager.hear().lines == ["READY=1", "STATUS=serves Größe"]
        service.give_back(environ)
        assert environ == {"PATH": "/bin", **manager.variables}


def test_nobody_is_told_where_nobody_listens(tmp_path: Path) -> None:
    for address in ("", str(tmp_path / "gone"), "x" * 200):
        service = ServiceManager({"NOTIFY_SOCKET": address})
        service.tell("READY=1")
        assert service.listens == bool(address)
    assert not ServiceManager({}).listens
    assert ServiceManager({"WATCHDOG_USEC": "soon"}).watchdog_seconds == 0
