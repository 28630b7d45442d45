"""What a member reports after it has failed to erase."""

from unittest.mock import Mock

from anchor.node.erasure import MemberEraser
from anchor.replica.errors import DiskFull


def test_a_failure_is_reported_until_the_next_erasure():
    """The members are polled until all have ended, which they do at different times."""
    deps, snapshots, started = Mock(), Mock(), []
    deps.machine.applied_index = 9
    snapshots.check_running.side_effect = error = DiskFull("the disk is full")
    eraser = MemberEraser(deps, Mock(), snapshots, Mock(), Mock(), started.append)
    assert eraser.report({"index": 5})["waiting_for"]
    started.pop()()
    assert [eraser.report({"index": 5}) for _ in range(2)] == [{"failure": str(error)}] * 2
    assert not started
    assert eraser.report({"index": 6})["waiting_for"]
    assert started
