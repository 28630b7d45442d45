"""Each check of the simulation detects a deliberately injected bug.

The Raft core's checkers have their own tests in ``tests/raft``.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from anchor.fsm import Change, CloseSession, KeyValue, Result, StateMachine, encode_command
from anchor.node.watch.fan_out import WatchHub
from anchor.replica.writes import Pending
from tests.simulation.faults.admin import IgnoredOutcome
from tests.simulation.scenarios.scenario import Scenario, scripted
from tests.simulation.simulation import SimulationFailed
from tests.simulation.workloads.requests import Deduplication
from tests.simulation.world.network import Network
from tests.simulation.world.node import Node


@contextmanager
def expect_violation(claim: str, watchers: int = 0) -> Iterator[Scenario]:
    """Yield a scenario that must fail with this claim."""
    with pytest.raises(SimulationFailed) as caught, scripted(watchers=watchers) as scenario:
        yield scenario
    assert caught.value.claim == claim


def test_diverged_state_is_detected() -> None:
    """The next digest that depends on the difference reveals it."""
    with expect_violation("state machines differ") as scenario:
        scenario.establish_leader("n1")
        writer = scenario.add_client()
        writer.put_all(scenario, "n1", "same")
        scenario.until(lambda: all(map(scenario.is_caught_up, scenario.cluster.nodes.values())))
        scenario.node("n3").replica.machine.flush()
        scenario.node("n3").disk.state.records.pop(b"kk0")
        writer.put_all(scenario, "n1", "next")
        scenario.run_for(200.0)


def test_cluster_that_does_not_recover_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Network, "heal", lambda _: None)
    with expect_violation("no convergence after healing") as scenario:
        for other in ("n2", "n3"):
            scenario.cluster.network.cut("n1", other)
            scenario.cluster.network.cut(other, "n1")
        scenario.cluster.network.cut("n2", "n3")


def test_value_that_was_never_written_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    """Reads are compared with what clients wrote, not with what the nodes hold."""

    def look_up(_: Node, __: str, ___: int) -> KeyValue:
        return KeyValue(b"invented", 1, 1, 1, 1, 1)

    monkeypatch.setattr(Node, "look_up", look_up)
    with expect_violation("not linearizable") as scenario:
        scenario.establish_leader("n1")
        reader = scenario.add_client()
        reader.get("n1")
        scenario.until(reader.response)


def test_acknowledged_but_dropped_write_is_detected(
    monkeypatch: pytest.MonkeyPatch,
) -> None:

    def write(_: Node, __: bytes, ___: bytes, waiter: Pending) -> None:
        waiter.resolve(Result(existed=False, create_index=99, mod_index=99, version=1))

    with expect_violation("not linearizable") as scenario:
        scenario.establish_leader("n1")
        writer = scenario.add_client()
        writer.put_all(scenario, "n1", "kept")
        monkeypatch.setattr(Node, "write", write)
        writer.put_all(scenario, "n1", "dropped")


def test_stale_read_is_detected() -> None:
    """The check uses the applied index, so it also works for unchanged keys."""
    with expect_violation("a stale read") as scenario:
        old = scenario.establish_leader("n1")
        scenario.connect("n2 n3")
        scenario.elect("n2")
        scenario.add_client().put_all(scenario, "n2", "new")
        reader = scenario.add_client()
        reader.get("n1")
        scenario.run_for(1.0)
        for waiter in list(old._pending):
            waiter.resolve(None)  # as if leadership had been confirmed


def test_early_session_expiry_is_detected() -> None:
    with expect_violation("session expired early") as scenario:
        scenario.establish_leader("n1")
        writer = scenario.add_client(Deduplication.SESSION)
        writer.open_session("n1")
        scenario.until(lambda: writer.session)
        assert writer.session is not None
        close = encode_command(CloseSession(*writer.session))
        scenario.node("n1").write(close, None, IgnoredOutcome())
        writer.put_all(scenario, "n1", "too late")


def test_missed_watch_event_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:

    def changes_after(watches: WatchHub, _: int, __: object) -> tuple[list[Change], int]:
        return [], watches.revision

    monkeypatch.setattr(WatchHub, "changes_after", changes_after)
    with expect_violation("wrong watch events", watchers=3) as scenario:
        scenario.establish_leader("n1")
        scenario.add_client().put_all(scenario, "n1", "first", "second")


def test_wrong_historical_read_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(StateMachine, "get_as_of", lambda *_: None)
    with expect_violation("wrong historical read") as scenario:
        scenario.establish_leader("n1")
        scenario.add_client().put_all(scenario, "n1", *map(str, range(30)))
