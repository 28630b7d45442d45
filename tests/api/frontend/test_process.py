"""A frontend exits when it cannot process a message of the main process."""

from __future__ import annotations

import logging
from types import SimpleNamespace
from typing import NoReturn, cast

import pytest

from anchor.api.frontend import process
from anchor.api.frontend.process import FrontendProcess
from anchor.api.ipc.process_table import ORPHANED_STATUS


def test_a_frontend_exits_after_an_invalid_message(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """Otherwise its clients would wait for ever. The parent restarts it."""

    def listen(_on_message: object) -> NoReturn:
        raise KeyError(7)

    def end_process(status: int) -> NoReturn:
        raise SystemExit(status)

    monkeypatch.setattr(process, "exit_immediately", end_process)
    store, worker = SimpleNamespace(on_message=None), SimpleNamespace(alive=True)
    frontend = SimpleNamespace(
        _channel=SimpleNamespace(listen=listen), _store=store, _worker=worker
    )
    with caplog.at_level(logging.ERROR), pytest.raises(SystemExit) as ended:
        FrontendProcess._listen(cast("FrontendProcess", frontend))
    assert ended.value.code == ORPHANED_STATUS
    assert "invalid message from the main process: KeyError(7)" in caplog.text
