"""The admission policy under bursts, overload and faults, in virtual time."""

import math
from dataclasses import replace

import pytest

from anchor.admission import limit, policy
from anchor.admission.fair_queue import Ticket
from anchor.admission.timeouts import EVIDENCE_SECONDS, MAX_WAIT_SECONDS
from tests.admission.model import Node, Request, Sender

both_apis = pytest.mark.parametrize("states_timeout", [True, False], ids=["grpc", "http"])


@pytest.mark.costly
@both_apis
@pytest.mark.parametrize(("capacity", "load"), [(100, 3), (100, 30), (1000, 1.5), (1000, 3)])
def test_an_overloaded_node_keeps_its_rate_refuses_in_time_and_recovers(
    capacity, load, states_timeout
):
    node = Node(capacity)
    heavy = Sender(rate=load * capacity, states_timeout=states_timeout, flows=10)
    node.run(5, heavy)
    heavy.reset()
    node.run(4, heavy)
    assert heavy.served > 0.95 * 4 * capacity
    assert node.started_for_gone_clients == 0
    # Without a stated timeout, a few requests must show that their clients still give up.
    assert heavy.timed_out <= (0 if states_timeout else 0.2 * heavy.refused)
    later = Sender(rate=capacity / 4, kind="get")
    node.run(4, later)
    assert later.failed == 0
    assert node.policy.is_at_rest


@pytest.mark.costly
@pytest.mark.parametrize(("name", "heavy_flows"), [("light", 2000), ("heavy", 10)])
def test_a_light_client_or_connection_is_served_during_an_overload(name, heavy_flows):
    light = Sender(name, rate=50, kind="get")
    Node().run(5, Sender(rate=3000, flows=heavy_flows), light)
    assert light.served > 200
    assert light.failed == 0


@pytest.mark.costly
@both_apis
def test_a_crowd_of_equally_light_hosts_is_served_at_the_full_rate(states_timeout):
    node, hosts = Node(300), Sender(rate=900, states_timeout=states_timeout, flows=100_000)
    node.run(4, hosts)
    hosts.reset()
    node.run(3, hosts)
    assert hosts.served > 850
    # A host that the node knows nothing about might wait for longer than the others.
    assert (hosts.timed_out if states_timeout else hosts.refused) == 0


@pytest.mark.costly
def test_a_flood_with_two_unstated_timeouts_is_refused_by_the_longer_one():
    node = Node()
    senders = [Sender(rate=2000, timeout=each, states_timeout=False) for each in (1, 2)]
    node.run(12, *senders)
    for each in senders:
        each.reset()
    node.run(10, *senders)
    assert sum(each.served for each in senders) > 8000
    assert sum(each.refused for each in senders) > sum(each.timed_out for each in senders)


def test_a_short_burst_of_a_light_client_is_served_during_an_overload():
    node, heavy, light = Node(), Sender(rate=3000), Sender("light")
    node.run(2, heavy)
    node.send(light, 200)
    node.run(1, heavy)
    assert light.served == 200


@both_apis
def test_a_burst_is_served_whole(states_timeout):
    node, burst = Node(), Sender(rate=5000, timeout=12, states_timeout=states_timeout)
    node.run(2, burst)
    node.run(9)
    assert burst.served == 10_000


@pytest.mark.costly
@both_apis
def test_clients_that_wait_for_each_response_are_never_refused(states_timeout):
    node, crowd = Node(), Sender(timeout=5, states_timeout=states_timeout, repeats=True)
    node.send(crowd, 4000)
    node.run(12)
    assert crowd.served > 11_000
    assert crowd.failed == 0


@pytest.mark.costly
@both_apis
@pytest.mark.parametrize("timeout", [1, 5])
def test_refusals_do_not_keep_an_overload_up(states_timeout, timeout):
    """The workers resend at once, and share their flow and their timeout with a flood."""
    node, workers = Node(300), Sender(timeout=timeout, states_timeout=states_timeout, repeats=True)
    node.send(workers, 200 * timeout)
    node.run(3 * timeout, replace(workers, rate=900, repeats=False))
    node.run(timeout + EVIDENCE_SECONDS)
    assert workers.refused
    workers.reset()
    node.run(5)
    assert (workers.served > 1400, workers.failed) == (True, 0)


@pytest.mark.costly
@both_apis
def test_a_client_that_gives_up_costs_waiting_workers_nothing(states_timeout):
    node, workers = Node(), Sender(timeout=10, states_timeout=states_timeout, repeats=True)
    hasty = Sender(rate=1000, timeout=0.5, states_timeout=states_timeout)
    node.send(workers, 2000)
    node.run(2, hasty)
    node.run(8)
    assert hasty.failed > 500
    assert (workers.served > 8000, workers.failed) == (True, 0)


@pytest.mark.costly
@both_apis
@pytest.mark.parametrize("rates", [(200, 80), (300, 200), (5, 600), (100, 900)], ids=str)
@pytest.mark.parametrize(("fault", "seconds"), [("fsync", 15), ("is_leader_paused", 3)])
def test_waiting_for_a_disk_or_a_leader_refuses_no_client_that_waits(
    states_timeout, rates, fault, seconds
):
    node = Node(2000)
    patient = Sender(rate=rates[0], timeout=10, states_timeout=states_timeout)
    hasty = Sender(rate=rates[1], timeout=0.5, states_timeout=states_timeout)
    setattr(node, fault, 0.7)
    node.run(seconds, patient, hasty)
    setattr(node, fault, 0)
    node.run(3, patient, hasty)
    assert hasty.failed > rates[1]
    assert (patient.served > rates[0] * seconds, patient.failed) == (True, 0)


def test_a_cancellation_now_and_then_does_not_make_a_flow_heavy():
    node, burst = Node(), Sender(timeout=10, states_timeout=False)
    for before, after in (1000, 0), (500, 5000):
        node.send(burst, before)
        node.send(replace(burst, timeout=0.1))
        node.send(burst, after)
        node.run(before / 1000)
    node.send(burst, 500)
    node.run(7)
    assert burst.served == 7000


def test_workers_on_many_connections_do_not_starve_one_busy_connection():
    node, workers = Node(), Sender(timeout=10, flows=30, repeats=True)
    busy = Sender(rate=300, timeout=5)
    node.send(workers, 1500)
    node.run(12, busy)
    assert (busy.served > 2500, busy.failed, workers.failed) == (True, 0, 0)


def test_a_client_that_exits_does_not_make_the_node_refuse_another_burst():
    node = Node()
    exiting, patient = Sender(states_timeout=False), Sender("patient", timeout=10)
    node.send(exiting, 3000)
    node.send(patient, 3000)
    node.run(5)
    assert exiting.timed_out > 2000
    assert patient.served == 3000


def test_the_wait_is_bounded_even_if_no_client_gives_up():
    node, heavy = Node(100), Sender(rate=300, timeout=600)
    node.run(MAX_WAIT_SECONDS, heavy)
    assert not heavy.refused
    node.run(MAX_WAIT_SECONDS, heavy)
    assert heavy.refused
    assert heavy.slowest < MAX_WAIT_SECONDS + 1


@pytest.mark.parametrize("is_saturated", [True, False])
def test_a_saturated_node_runs_fewer_requests_while_new_connections_wait(is_saturated):
    admission, now = policy.AdmissionPolicy(), 0.0
    while now < 1:
        for _ in range(5):  # 100 requests per second, none of which is queued
            request = object()
            assert admission.try_start(request, now)
            admission.release(request)
        admission.note_unread(now)
        now += limit.TICK_SECONDS
        admission.tick(now, is_saturated=is_saturated, has_leader=True)
    assert (admission.limit.slots < limit.INITIAL_RUNNING / 2) == is_saturated
    admission.tick(now + limit.TICK_SECONDS, is_saturated=is_saturated, has_leader=True)
    assert (admission.is_at_rest, admission.limit.slots) == (True, limit.INITIAL_RUNNING)


def test_distant_members_do_not_lower_the_rate():
    node, sender = Node(capacity=4000, latency=0.4), Sender(rate=2000)
    node.run(5, sender)
    assert sender.failed == node.policy.queue.size == 0


@pytest.mark.costly
@both_apis
@pytest.mark.parametrize(("latency", "fsync", "timeout"), [(0.4, 0, 1), (0.7, 0, 1), (0, 0.7, 3)])
def test_an_idle_node_stops_refusing_after_an_overload(states_timeout, latency, fsync, timeout):
    node = Node(2000, latency)
    node.fsync, sender = fsync, Sender(rate=600, timeout=timeout, states_timeout=states_timeout)
    node.run(3 * timeout, replace(sender, rate=6000))
    node.run(15, sender)
    sender.reset()
    node.run(5, sender)
    assert (sender.served > 2500, sender.failed) == (True, 0)


@both_apis
def test_a_failover_refuses_nothing(states_timeout):
    node, sender = Node(), Sender(rate=500, timeout=5, states_timeout=states_timeout)
    node.has_leader = False
    node.run(2, sender)
    assert node.policy.queue.size < 50  # so stale reads are still served
    node.has_leader = True
    node.run(5, sender)
    assert sender.served > 3400
    assert sender.failed == 0


def test_a_slow_upload_does_not_count_as_a_wait_in_the_queue():
    admission, now = policy.AdmissionPolicy(), 2 * MAX_WAIT_SECONDS
    ticket = Ticket(Request(Node(), Sender()), "client", "flow", 0, math.inf, None)
    admission.enqueue(ticket, now)
    assert admission.start_next(now) is ticket


@pytest.mark.costly
@both_apis
@pytest.mark.parametrize("patient_rate", [0, 150])
def test_an_idle_follower_protects_a_slow_leader(states_timeout, patient_rate):
    patient = Sender("patient", patient_rate, timeout=30)
    node, heavy = Node(is_bottleneck=False), Sender(rate=3000, states_timeout=states_timeout)
    node.run(10, heavy, patient)
    heavy.reset()
    node.run(10, heavy, patient)
    assert heavy.served > 0.8 * 10 * (node.capacity - patient_rate)
    assert patient.failed == 0


def test_a_full_queue_displaces_the_requests_of_the_heaviest_client(monkeypatch):
    monkeypatch.setattr(policy, "MAX_WAITING", 300)
    node, heavy, light = Node(), Sender(), Sender("light")
    node.send(heavy, 1000)
    assert node.policy.queue.size == 300
    node.send(light, policy.RESERVED_RUNNING + 1)
    node.run(1)
    assert light.served == policy.RESERVED_RUNNING + 1
