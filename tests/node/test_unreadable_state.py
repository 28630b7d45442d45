"""A client's read that finds the state unreadable stops the node, and gets a clear error."""

from __future__ import annotations

import pytest

from anchor.fsm.errors import MalformedStateError
from anchor.node.read_guard import ReadGuard
from anchor.replica.errors import Stopping
from anchor.storage import StorageError


def fail_with(error):
    raise error


@pytest.mark.parametrize("error", [StorageError("failed disk"), MalformedStateError("bad record")])
def test_an_unreadable_state_stops_the_node(error):
    causes = []
    with pytest.raises(Stopping, match="nothing was read"):
        ReadGuard(causes.append).wrap(fail_with)(error)
    assert causes == [error]


def test_results_and_other_errors_reach_the_caller():
    causes = []
    guard = ReadGuard(causes.append)
    assert guard.wrap(bytes.upper)(b"value") == b"VALUE"
    with pytest.raises(KeyError):
        guard.wrap(fail_with)(KeyError("key"))
    assert causes == []
