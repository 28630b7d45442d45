"""The admission policy under bursts, overload and faults, in virtual time."""

import pytest

from anchor.admission import policy
from tests.admission.model import Node, Sender

both_apis = pytest.mark.parametrize("states_timeout", [True, False], ids=["grpc", "http"])


@both_apis
@pytest.mark.parametrize(("capacity", "load"), [(100, 3), (100, 30), (1000, 1.5), (1000, 3)])
def test_an_overloaded_node_keeps_its_rate_refuses_in_time_and_recovers(
    capacity, load, states_timeout
):
    node = Node(capacity)
    heavy = Sender(rate=load * capacity, states_timeout=states_timeout, flows=10)
    node.run(4, heavy)
    heavy.reset()
    node.run(4, heavy)
    assert heavy.served > 0.95 * 4 * capacity
    assert heavy.timed_out == node.started_for_gone_clients == 0
    later = Sender(rate=capacity / 4)
    node.run(4, later)
    assert later.failed == 0
    assert node.policy.is_at_rest


@pytest.mark.parametrize(("name", "heavy_flows"), [("light", 2000), ("heavy", 10)])
def test_a_light_client_or_connection_is_served_during_an_overload(name, heavy_flows):
    light = Sender(name, rate=50)
    Node().run(5, Sender(rate=3000, flows=heavy_flows), light)
    assert light.served > 200
    assert light.failed == 0


@both_apis
def test_a_crowd_of_equally_light_hosts_is_served_at_the_full_rate(states_timeout):
    node, hosts = Node(300), Sender(rate=900, states_timeout=states_timeout, flows=100_000)
    node.run(4, hosts)
    hosts.reset()
    node.run(3, hosts)
    assert hosts.served > 850
    assert hosts.timed_out == 0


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


@both_apis
def test_clients_that_wait_for_each_response_are_never_refused(states_timeout):
    node, crowd = Node(), Sender(timeout=5, states_timeout=states_timeout, repeats=True)
    node.send(crowd, 4000)
    node.run(12)
    assert crowd.served > 11_000
    assert crowd.failed == 0


def test_clients_that_resend_do_not_keep_an_overload_up_for_ever():
    node, crowd = Node(200), Sender(timeout=10, repeats=True)
    node.send(crowd, 400)
    node.run(2, Sender("impatient", rate=600))
    node.run(policy.RECHECK_SECONDS)
    assert crowd.refused
    crowd.reset()
    node.run(5)
    assert crowd.failed == 0


def test_a_client_that_exits_does_not_make_the_node_refuse_another_burst():
    node = Node()
    exiting, patient = Sender(states_timeout=False), Sender("patient", timeout=10)
    node.send(exiting, 3000)
    node.send(patient, 3000)
    node.run(5)
    assert exiting.timed_out > 2000
    assert patient.served == 3000


def test_a_queue_that_keeps_growing_is_an_overload_even_if_no_client_gives_up():
    node, heavy = Node(), Sender(rate=3000, timeout=600)
    node.run(6, heavy)
    assert heavy.refused
    assert node.policy.queue.size < 500


@pytest.mark.parametrize("is_saturated", [True, False])
def test_a_saturated_node_runs_fewer_requests_while_new_connections_wait(is_saturated):
    admission, now = policy.AdmissionPolicy(), 0.0
    while now < 1:
        for _ in range(5):  # 100 requests per second, none of which is queued
            request = object()
            assert admission.try_start(request, now)
            admission.release(request)
        admission.note_unread(now)
        now += policy.TICK_SECONDS
        admission.tick(now, is_saturated=is_saturated, has_leader=True)
    assert (admission.limit < policy.INITIAL_RUNNING / 2) == is_saturated
    admission.tick(now + policy.TICK_SECONDS, is_saturated=is_saturated, has_leader=True)
    assert (admission.is_at_rest, admission.limit) == (True, policy.INITIAL_RUNNING)


def test_distant_members_do_not_lower_the_rate():
    node, sender = Node(capacity=4000, latency=0.4), Sender(rate=2000)
    node.run(5, sender)
    assert sender.failed == node.policy.queue.size == 0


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


@both_apis
def test_an_idle_follower_protects_a_slow_leader(states_timeout):
    node, heavy = Node(is_bottleneck=False), Sender(rate=3000, states_timeout=states_timeout)
    node.run(10, heavy)
    heavy.reset()
    node.run(10, heavy)
    assert heavy.served > 8000


def test_a_full_queue_displaces_the_requests_of_the_heaviest_client(monkeypatch):
    monkeypatch.setattr(policy, "MAX_WAITING", 300)
    node, heavy, light = Node(), Sender(), Sender("light")
    node.send(heavy, 1000)
    assert node.policy.queue.size == 300
    node.send(light, policy.RESERVED_RUNNING + 1)
    node.run(1)
    assert light.served == policy.RESERVED_RUNNING + 1
