"""Collecting reports from all members, over real peer connections."""

from __future__ import annotations

from types import SimpleNamespace

import gevent
import pytest
from gevent.event import Event
from gevent.queue import Queue

from anchor.node.inspection import (
    MAX_CALLS_PER_TOPIC,
    MAX_DOCUMENT_BYTES,
    Inspection,
    missing_members,
)
from anchor.transport import InspectRequest, TransportOptions
from tests.support.transport.harness import running_network

PATIENT = 60.0


@pytest.fixture
def net():
    with running_network("a", "b", "c", options=TransportOptions(silence_timeout_ms=60_000)) as net:
        for member_id, node in net.nodes.items():
            raft = SimpleNamespace(id=member_id, configuration=SimpleNamespace(members=net.members))
            node.inspection = Inspection(raft, node.transport)
            node.on_inspect = node.inspection.on_request
            node.inspection.register("echo", lambda given, me=member_id: {"from": me, **given})
        yield net


def errors(net, seconds=PATIENT):
    reports = net.nodes["a"].inspection.collect("echo", {}, seconds)
    return {each["id"]: each["error"] for each in missing_members(reports)}


def test_every_member_gets_the_parameters(net):
    reports = net.nodes["b"].inspection.collect("echo", {"limit": 3}, PATIENT)
    assert [each.document for each in reports] == [{"from": i, "limit": 3} for i in "abc"]
    assert all(each.sent_at and each.round_trip_seconds for each in reports)


def test_a_stopped_member_is_unreachable(net):
    net.nodes["c"].transport.stop(0)
    assert errors(net) == {"c": "unreachable"}


def test_a_member_without_the_topic_is_too_old(net):
    net.nodes["a"].inspection.register("new", dict)
    reports = net.nodes["a"].inspection.collect("new", None, PATIENT)
    assert [each.error for each in reports] == ["", "unsupported", "unsupported"]


@pytest.mark.parametrize("member_id", ["a", "b"])
@pytest.mark.parametrize(
    "report", [lambda _: 1 / 0, lambda _: {"x": "x" * MAX_DOCUMENT_BYTES}, lambda _: []]
)
def test_a_bad_report_costs_only_that_member(net, member_id, report):
    net.nodes[member_id].inspection.register("echo", report)
    assert errors(net) == {member_id: "failed"}


@pytest.mark.parametrize("parameters", [b"", b"[]", b"\xff", b"[" * 100_000], ids=len)
def test_malformed_parameters_are_rejected(net, parameters):
    response = net.nodes["a"].transport.inspect("b", InspectRequest("echo", parameters), PATIENT)
    assert (response.error_code, response.document) == ("failed", b"")


def test_a_removed_member_gets_no_report(net):
    net.nodes["b"].transport.set_members([net.members["c"]])
    assert errors(net) == {"b": "unreachable"}


def test_a_member_that_hangs_times_out(net):
    released = Event()
    net.nodes["b"].inspection.register("echo", lambda _: {"waited": released.wait()})
    assert errors(net, 0.05)["b"] == "unreachable"
    released.set()
    assert errors(net) == {}


def test_many_callers_leave_a_member_s_call_slots_to_raft(net):
    running, most = [], []

    def report(_parameters):
        running.append(None)
        most.append(len(running))
        gevent.sleep(0.001)
        running.pop()
        return {}

    net.nodes["b"].inspection.register("echo", report)
    callers = [
        gevent.spawn(errors, net) for _ in range(TransportOptions().max_concurrent_calls + 1)
    ]
    assert [caller.get() for caller in callers] == [{}] * len(callers)
    assert max(most) <= MAX_CALLS_PER_TOPIC


def test_a_report_that_hangs_does_not_hold_up_another_topic(net):
    waiting, released = Queue(), Event()

    def hang(_parameters):
        waiting.put(None)
        return {"waited": released.wait()}

    net.nodes["b"].inspection.register("slow", hang)
    collect = net.nodes["a"].inspection.collect
    callers = [gevent.spawn(collect, "slow", None, 2 * PATIENT) for _ in range(MAX_CALLS_PER_TOPIC)]
    for _ in callers:
        waiting.get(timeout=PATIENT)
    try:
        assert errors(net) == {}
    finally:
        released.set()
        gevent.joinall(callers)
