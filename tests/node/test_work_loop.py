"""The loop that runs the replica."""

from types import SimpleNamespace

from anchor.node.sync import Signal
from anchor.node.work_loop import WorkLoop
from tests.support.node.replicas import World


def test_a_burst_of_messages_causes_one_read_of_the_log_before_the_loop_yields(monkeypatch):
    replica, signal = World().elect("n1"), Signal()
    loop = WorkLoop(replica, signal, 0.02, lambda: None, lambda *_: None)
    disk = SimpleNamespace(runs=0, read_bytes=0)

    def work():
        disk.runs += 1
        replica.raft.log.read_bytes += disk.read_bytes
        return False

    monkeypatch.setattr(replica, "work", work)
    for _ in range(3):
        loop.step()
    assert disk.runs == 3
    disk.read_bytes = 1 << 20
    for _ in range(8):
        loop.step()
    assert disk.runs == 4
    signal.wait()  # returns at once, because the rest was left to ``run``
