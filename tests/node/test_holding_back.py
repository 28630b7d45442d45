"""Writes that wait until their node has tidied up its disk."""

from __future__ import annotations

from types import SimpleNamespace
from typing import TYPE_CHECKING, cast

import gevent
import pytest

from anchor.fsm import encode_put
from anchor.node.node import Node
from anchor.node.requests.blocking import Serving
from anchor.replica.errors import PermissionsChanged, Stopping
from tests.node.diskspace.test_monitor import MIB, FakeDisk

if TYPE_CHECKING:
    from collections.abc import Sequence


def test_who_was_held_back_is_judged_again_if_rights_have_changed() -> None:
    """The write is not in the queue meanwhile, which would see to that."""
    machine = SimpleNamespace(access_version=1)
    changes = [0, 1]

    def hold_back(_commands: Sequence[bytes], _timeout_seconds: float) -> None:
        machine.access_version += changes.pop(0)

    node = SimpleNamespace(
        monitor=SimpleNamespace(wait_for_cleanup=hold_back), check_serving=lambda: None
    )
    serving = cast("Serving", SimpleNamespace(_machine=machine, _node=node))
    Serving._hold_back(serving, [encode_put(b"k", b"v")], 5)
    with pytest.raises(PermissionsChanged):
        Serving._hold_back(serving, [encode_put(b"k", b"v")], 5)


def test_who_is_held_back_is_told_at_once_that_the_node_stops() -> None:
    """Nobody tidies up any more; and whoever comes later does not begin to wait."""
    disk = FakeDisk()
    disk.free, disk.reclaimable = 25 * MIB, 7 * MIB
    space = disk.monitor()
    disk.poll(space)
    waiters = SimpleNamespace(end=lambda _: None, fail_all=lambda *_: None)
    replica = SimpleNamespace(writes=waiters, reads=waiters)
    node = SimpleNamespace(
        monitor=space,
        watches=waiters,
        replica=replica,
        forwarding=SimpleNamespace(renewals=SimpleNamespace(abandon=lambda: None)),
        raft=SimpleNamespace(is_removed=False),
        _stopping=False,
        _dead=False,
    )
    node.check_serving = lambda: Node.check_serving(cast("Node", node))
    requests = SimpleNamespace(write_failed=lambda _: None)
    serving = cast(
        "Serving",
        SimpleNamespace(_node=node, _machine=SimpleNamespace(access_version=1), _requests=requests),
    )
    serving._hold_back = lambda *held: Serving._hold_back(serving, *held)  # type: ignore[method-assign]
    put = encode_put(b"k", b"v")
    writer = gevent.spawn(Serving.write, serving, put, b"k", 60)
    gevent.idle()
    assert not writer.ready()
    node._stopping = True
    Node._fail_all(cast("Node", node), "the node is stopping")
    with gevent.Timeout(10), pytest.raises(Stopping):
        writer.get()
    disk.poll(space)
    with gevent.Timeout(10), pytest.raises(Stopping):
        Serving.write(serving, put, b"k", 60)
