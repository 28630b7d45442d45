"""What a front process does when it and its node do not understand each other."""

from __future__ import annotations

import logging
from types import SimpleNamespace
from typing import NoReturn, cast

import pytest

from anchor.api.frontend import process
from anchor.api.frontend.process import FrontendProcess
from anchor.api.ipc.process_table import ORPHANED_STATUS


def test_who_does_not_understand_its_node_ends(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """Its clients would wait for ever; another takes its place."""

    def listen(_hear: object) -> NoReturn:
        raise KeyError(7)

    def end_process(status: int) -> NoReturn:
        raise SystemExit(status)

    monkeypatch.setattr(process, "exit_immediately", end_process)
    store, worker = SimpleNamespace(hear=None), SimpleNamespace(alive=True)
    deaf = SimpleNamespace(_channel=SimpleNamespace(listen=listen), _store=store, _worker=worker)
    with caplog.at_level(logging.ERROR), pytest.raises(SystemExit) as ended:
        FrontendProcess._listen(cast("FrontendProcess", deaf))
    assert ended.value.code == ORPHANED_STATUS
    assert "the node was not understood: KeyError(7)" in caplog.text
