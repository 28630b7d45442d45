"""The read queue, without greenlets or clocks."""

from __future__ import annotations

import pytest

from anchor.replica.errors import NoLeader, RequestTimeout, Stopping
from anchor.replica.reads import ReadQueue
from tests.support.node.replicas import Client


def test_one_request_covers_all_waiting_reads() -> None:
    queue = ReadQueue()
    clients = [Client(), Client()]
    for client in clients:
        queue.add(client)
    (request,) = queue.take_due("leader")
    queue.confirmed(request.number, index=5, applied_index=5)
    assert [client.outcomes for client in clients] == [[None], [None]]


def test_read_waits_until_its_index_is_applied() -> None:
    queue = ReadQueue()
    client = Client()
    queue.add(client)
    (request,) = queue.take_due("leader")
    queue.confirmed(request.number, index=5, applied_index=4)
    queue.applied(4)
    assert client.outcomes == []
    queue.applied(6)
    assert client.outcomes == [None]


@pytest.mark.parametrize("stage", ["queued", "in flight", "confirmed"])
def test_read_times_out_behind_one_with_a_later_deadline(stage: str) -> None:
    queue, patient, hurried = ReadQueue(), Client(deadline=5.0), Client(deadline=1.0)
    queue.add(patient)
    queue.add(hurried)
    if stage != "queued":
        (request,) = queue.take_due("leader")
        if stage == "confirmed":
            queue.confirmed(request.number, index=5, applied_index=4)
    queue.expire(1.0, lambda: True)
    assert isinstance(hurried.error, RequestTimeout)
    assert patient.outcomes == []


def test_read_never_joins_a_request_in_flight() -> None:
    """That request's index may be too old for the read."""
    queue = ReadQueue()
    queue.add(Client())
    (request,) = queue.take_due("leader")
    late = Client()
    queue.add(late)
    assert queue.take_due("leader") == []
    queue.confirmed(request.number, index=1, applied_index=1)
    assert late.outcomes == []
    assert len(queue.take_due("leader")) == 1


def test_several_requests_may_be_in_flight_and_complete_in_any_order() -> None:
    queue = ReadQueue()
    queue.max_rounds = 3
    clients = [Client(deadline) for deadline in (1.0, 2.0, 3.0, 4.0)]
    numbers = []
    for client in clients:
        queue.add(client)
        numbers += [request.number for request in queue.take_due("leader")]
    assert len(numbers) == 3
    queue.confirmed(numbers[1], index=1, applied_index=1)
    assert [len(client.outcomes) for client in clients] == [0, 1, 0, 0]
    queue.connection_lost()  # the oldest read is first in the queue again
    queue.expire(1.0, lambda: True)
    assert [len(client.outcomes) for client in clients] == [1, 1, 0, 0]
    (request,) = queue.take_due("next")
    assert request.waiters == clients[2:]


def test_lease_reads_use_a_separate_request() -> None:
    """A linearizable read must not be confirmed by a lease."""
    queue = ReadQueue()
    queue.add(Client())
    queue.add(Client(), lease=True)
    assert sorted(request.lease for request in queue.take_due("leader")) == [False, True]


def test_aborted_request_is_resent_and_its_late_response_ignored() -> None:
    queue = ReadQueue()
    client = Client()
    queue.add(client)
    (old,) = queue.take_due("leader")
    queue.aborted(old.number)
    (new,) = queue.take_due("leader")
    queue.confirmed(old.number, index=1, applied_index=1)
    assert client.outcomes == []
    queue.confirmed(new.number, index=1, applied_index=1)
    assert client.outcomes == [None]


def test_request_is_resent_to_a_new_leader() -> None:
    queue = ReadQueue()
    client = Client()
    queue.add(client)
    (old,) = queue.take_due("old")
    (new,) = queue.take_due("new")
    assert new.waiters == [client]
    queue.confirmed(old.number, index=1, applied_index=1)
    assert client.outcomes == []


def test_request_is_resent_after_a_lost_connection() -> None:
    queue = ReadQueue()
    queue.add(Client())
    queue.take_due("leader")
    queue.connection_lost()
    assert len(queue.take_due("leader")) == 1


def test_reads_time_out_whether_queued_in_flight_or_confirmed() -> None:
    queue = ReadQueue()
    confirmed, in_flight, queued = Client(1.0), Client(1.0), Client(1.0)
    queue.add(confirmed)
    (request,) = queue.take_due("leader")
    queue.confirmed(request.number, index=9, applied_index=1)
    queue.add(in_flight)
    queue.take_due("leader")
    queue.add(queued)
    queue.expire(0.5, lambda: True)
    assert confirmed.outcomes == in_flight.outcomes == queued.outcomes == []
    queue.expire(1.0, lambda: True)
    for client in (confirmed, in_flight, queued):
        assert isinstance(client.error, RequestTimeout)


def test_unanswered_request_does_not_block_later_reads_after_its_timeout() -> None:
    queue = ReadQueue()
    queue.add(Client(1.0))
    queue.take_due("leader")
    queue.add(Client(5.0))
    assert queue.take_due("leader") == []
    queue.expire(1.0, lambda: True)
    assert len(queue.take_due("leader")) == 1


def test_read_without_a_leader_times_out_with_no_leader() -> None:
    queue = ReadQueue()
    client = Client(1.0)
    queue.add(client)
    queue.expire(1.0, lambda: False)
    assert isinstance(client.error, NoLeader)


def test_fail_all_fails_every_waiting_read() -> None:
    queue = ReadQueue()
    clients = [Client(), Client(), Client()]
    queue.add(clients[0])
    queue.take_due("leader")
    queue.add(clients[1])
    queue.add_confirmed(clients[2], 100)
    queue.fail_all(Stopping, "bye")
    for client in clients:
        assert isinstance(client.error, Stopping)


def test_reads_are_blocked_only_while_no_further_request_may_be_sent() -> None:
    queue = ReadQueue()
    queue.add(Client())
    blocked = [queue.is_blocked]
    (request,) = queue.take_due("leader")
    queue.add(Client())
    blocked.append(queue.is_blocked)
    queue.add(Client(), lease=True)
    blocked.append(queue.is_blocked)
    queue.take_due("leader")
    queue.confirmed(request.number, index=1, applied_index=1)
    assert [*blocked, queue.is_blocked] == [False, True, False, False]
