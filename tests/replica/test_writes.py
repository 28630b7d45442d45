"""The write queue, without greenlets or clocks."""

from __future__ import annotations

import pytest

from anchor.fsm import BatchOutcome, Result, encode_delete, encode_put
from anchor.replica.errors import (
    CommitUnknown,
    NoLeader,
    Overloaded,
    Stopping,
)
from anchor.replica.writes import MAX_ROUND_BYTES, PendingBatch, WriteQueue
from tests.support.node.replicas import Client, done
from tests.support.work import executed_lines

RESULT = Result(existed=False, create_index=1, mod_index=1, version=1)


def put(queue: WriteQueue, key: bytes, deadline: float = 10.0) -> Client:
    """Queue one write."""
    client = Client(deadline)
    queue.add(encode_put(key, b"v"), key, client)
    return client


def replayed(batch: PendingBatch) -> BatchOutcome:
    """Return the outcome of a batch that was skipped as replayed."""
    return BatchOutcome(7, batch.number, [], replayed=True)


def test_queued_writes_form_one_batch() -> None:
    queue = WriteQueue(7)
    clients = [put(queue, b"a"), put(queue, b"b")]
    (batch,) = queue.take_due("leader")
    assert len(batch.commands) == 2
    queue.applied(done(batch))
    assert [client.outcomes for client in clients] == [[RESULT], [RESULT]]


def test_key_is_never_written_twice_in_one_batch() -> None:
    """Separate entries give the two writes different ``mod_index`` values."""
    queue = WriteQueue(7)
    for key in (b"a", b"b", b"a", b"a"):
        put(queue, key)
    batches = queue.take_due("leader")
    assert [len(batch.commands) for batch in batches] == [2, 1, 1]
    assert [batch.number for batch in batches] == [1, 2, 3]


def test_single_waiter_batch_is_one_entry_that_no_other_write_joins() -> None:
    queue, loader = WriteQueue(7), Client()
    first = put(queue, b"a")
    queue.add_batch([encode_put(b"b", b"v"), encode_put(b"c", b"v")], loader)
    last = put(queue, b"d")
    queue.add(encode_delete(b"about no key"), None, last)
    batches = queue.take_due("leader")
    assert [len(batch.commands) for batch in batches] == [1, 2, 2]
    whole = done(batches[1])
    for outcome in (done(batches[0]), whole, done(batches[2])):
        queue.applied(outcome)
    assert (first.outcomes, loader.outcomes, last.outcomes) == ([RESULT], [whole], [RESULT] * 2)


def test_overtaken_single_waiter_batch_is_requeued_intact() -> None:
    queue, loader = WriteQueue(7), Client()
    queue.add_batch([encode_put(b"b", b"v"), encode_put(b"c", b"v")], loader)
    (batch,) = queue.take_due("leader")
    queue.applied(replayed(batch))
    put(queue, b"d")
    again, other = queue.take_due("leader")
    assert (again.number, len(again.commands), len(other.commands)) == (2, 2, 1)
    outcome = done(again)
    queue.applied(outcome)
    assert loader.outcomes == [outcome]


def test_single_waiter_batch_times_out_as_a_whole_and_frees_its_space() -> None:
    queue, loader = WriteQueue(7, max_waiting_bytes=100), Client(deadline=1.0)
    queue.add_batch([encode_put(b"b", 40 * b"v"), encode_put(b"c", b"v")], loader)
    with pytest.raises(Overloaded):
        queue.add_batch([encode_put(b"b", 40 * b"v")], Client())
    queue.expire(2.0, lambda: False)
    assert isinstance(loader.error, NoLeader)
    assert queue.take_due("leader") == []
    queue.add_batch([encode_put(b"b", 80 * b"v")], Client())


def test_round_has_at_most_one_range_transaction() -> None:
    """Each may delete 10,000 keys, and several in a row would cost the leader its leadership."""
    queue, clients = WriteQueue(7, max_rounds=1), [Client() for _ in range(3)]
    for number, client in enumerate(clients):
        queue.add_transaction(encode_delete(b"deletion %d" % number), None, client)
    writer = put(queue, b"a")
    rounds = []
    while batches := queue.take_due("leader"):
        rounds.append([batch.commands for batch in batches])
        for batch in batches:
            queue.applied(done(batch))
    deletions = [[encode_delete(b"deletion %d" % number)] for number in range(3)]
    assert rounds == [[deletions[0], [encode_put(b"a", b"v")]], [deletions[1]], [deletions[2]]]
    assert [client.outcomes for client in (*clients, writer)] == [[RESULT]] * 4


def test_round_size_is_limited() -> None:
    queue = WriteQueue(7, max_batch_bytes=1, max_rounds=1)
    for key in (b"a", b"b", b"c"):
        queue.add(encode_put(key, bytes(MAX_ROUND_BYTES // 2)), key, Client())
    first, *more = queue.take_due("leader")
    assert not more
    queue.applied(done(first))
    assert [batch.number for batch in queue.take_due("leader")] == [2]


def test_applied_batch_releases_its_values() -> None:
    """Forwarding keeps the last 256 batches in case they are rejected."""
    queue = WriteQueue(7)
    put(queue, b"a")
    (batch,) = queue.take_due("leader")
    queue.applied(done(batch))
    assert (batch.commands, batch.payload) == ([], b"")
    queue.rejected([batch])
    assert queue.take_due("leader") == []


def test_batch_size_is_limited() -> None:
    queue = WriteQueue(7, max_batch_bytes=20)
    for key in (b"a" * 8, b"b" * 8):
        put(queue, key)
    assert len(queue.take_due("leader")) == 2


def test_next_round_waits_until_the_whole_previous_round_is_applied() -> None:
    queue = WriteQueue(7, max_rounds=1)
    put(queue, b"a")
    put(queue, b"a")
    first = queue.take_due("leader")
    put(queue, b"b")
    assert queue.take_due("leader") == []
    queue.applied(done(first[0]))
    assert queue.take_due("leader") == []
    queue.applied(done(first[1]))
    (second,) = queue.take_due("leader")
    assert second.number == 3


def test_size_limit_applies_to_all_rounds_in_flight_together() -> None:
    queue = WriteQueue(7, max_batch_bytes=1, max_rounds=10)
    rounds = []
    for key in (b"a", b"b", b"c", b"d"):
        queue.add(encode_put(key, bytes(MAX_ROUND_BYTES * 2 // 5)), key, Client())
        rounds.append(queue.take_due("leader"))
    assert [len(batches) for batches in rounds] == [1, 1, 1, 0]
    queue.applied(done(rounds[0][0]))
    assert [batch.number for batch in queue.take_due("leader")] == [4]
    queue.connection_lost()
    assert [batch.number for batch in queue.take_due("next")] == [2, 3, 4]


def test_only_one_range_transaction_is_in_flight_across_rounds() -> None:
    """Rounds may commit together and are then applied at once."""
    queue = WriteQueue(7, max_rounds=10)
    queue.add_transaction(encode_delete(b"first"), None, Client())
    (first,) = queue.take_due("leader")
    queue.add_transaction(encode_delete(b"second"), None, Client())
    assert queue.take_due("leader") == []
    put(queue, b"a")
    assert [batch.commands for batch in queue.take_due("leader")] == [[encode_put(b"a", b"v")]]
    queue.applied(done(first))
    assert [batch.commands for batch in queue.take_due("leader")] == [[encode_delete(b"second")]]


def test_write_beyond_the_queue_limit_is_rejected() -> None:
    queue = WriteQueue(7, max_waiting_bytes=10)
    put(queue, b"a")
    with pytest.raises(Overloaded):
        put(queue, b"b" * 10)
    (batch,) = queue.take_due("leader")
    assert len(batch.commands) == 1


def test_new_leader_receives_all_batches_in_flight_in_order() -> None:
    queue = WriteQueue(7)
    put(queue, b"a")
    (first,) = queue.take_due(("term 1", "n1"))
    put(queue, b"b")
    again = queue.take_due(("term 2", "n2"))
    assert again[0] is first
    assert [batch.number for batch in again] == [1, 2]
    assert queue.take_due(("term 2", "n2")) == []


def test_rejected_batches_are_requeued_in_order_under_new_numbers() -> None:
    queue = WriteQueue(7)
    put(queue, b"a")
    put(queue, b"a")
    rejected = queue.take_due("leader")
    put(queue, b"b")
    queue.rejected(rejected)
    again = queue.take_due("leader")
    assert [batch.commands for batch in again[:2]] == [batch.commands for batch in rejected]
    assert [batch.number for batch in again] == [3, 4, 5]


def test_rejected_batch_in_doubt_keeps_its_number() -> None:
    """An earlier leader may have it, and only the same number prevents applying it twice."""
    queue = WriteQueue(7)
    put(queue, b"a")
    queue.take_due("one leader")
    batches = queue.take_due("another leader")
    queue.rejected(batches)
    assert queue.take_due("another leader") == batches


def test_write_that_failed_with_no_leader_is_never_sent() -> None:
    queue = WriteQueue(7)
    short_timeout = put(queue, b"a", deadline=1.0)
    put(queue, b"b", deadline=5.0)
    queue.rejected(queue.take_due("leader"))
    queue.expire(1.0, lambda: False)
    assert isinstance(short_timeout.error, NoLeader)
    (batch,) = queue.take_due("leader")
    assert batch.commands == [encode_put(b"b", b"v")]


def test_batch_is_resent_after_a_lost_connection() -> None:
    queue = WriteQueue(7)
    put(queue, b"a")
    (batch,) = queue.take_due("leader")
    queue.connection_lost()
    assert queue.take_due("leader") == [batch]


def test_batch_that_is_in_the_log_twice_resolves_once() -> None:
    queue = WriteQueue(7)
    client = put(queue, b"a")
    (batch,) = queue.take_due("leader")
    queue.applied(done(batch))
    queue.applied(replayed(batch))
    assert client.outcomes == [RESULT]
    assert len(queue) == 0


def test_overtaken_batch_is_resent_under_a_new_number() -> None:
    queue = WriteQueue(7)
    client = put(queue, b"a")
    (batch,) = queue.take_due("leader")
    queue.applied(replayed(batch))
    assert client.outcomes == []
    (fresh,) = queue.take_due("leader")
    assert fresh.number == 2
    assert fresh.commands == batch.commands
    queue.applied(done(fresh))
    assert client.outcomes == [RESULT]


def test_unsent_write_times_out_with_no_leader() -> None:
    queue = WriteQueue(7)
    client = put(queue, b"a", deadline=1.0)
    queue.expire(0.9, lambda: False)
    assert client.outcomes == []
    queue.expire(1.0, lambda: False)
    assert isinstance(client.error, NoLeader)
    assert queue.take_due("leader") == []


def test_write_that_was_only_rejected_times_out_as_overloaded() -> None:
    queue = WriteQueue(7)
    client = put(queue, b"a", deadline=1.0)
    queue.rejected(queue.take_due("leader"))
    queue.expire(1.0, lambda: True)
    assert isinstance(client.error, Overloaded)


def test_sent_write_times_out_with_commit_unknown_even_if_rejected_later() -> None:
    queue = WriteQueue(7)
    client = put(queue, b"a", deadline=1.0)
    queue.take_due("one leader")
    queue.rejected(queue.take_due("another leader"))
    queue.expire(1.0, lambda: True)
    assert isinstance(client.error, CommitUnknown)
    assert len(queue) == 0


def test_timed_out_waiter_is_not_resolved_again() -> None:
    queue = WriteQueue(7)
    short_timeout, long_timeout = put(queue, b"a", deadline=1.0), put(queue, b"b", deadline=10.0)
    (batch,) = queue.take_due("leader")
    for now in (1.0, 2.0):
        queue.expire(now, lambda: True)
    queue.applied(done(batch))
    assert isinstance(short_timeout.error, CommitUnknown)
    assert long_timeout.outcomes == [RESULT]


def test_expired_batch_frees_its_round() -> None:
    queue = WriteQueue(7, max_rounds=1)
    put(queue, b"a", deadline=1.0)
    queue.take_due("leader")
    put(queue, b"b")
    queue.expire(1.0, lambda: True)
    assert len(queue.take_due("leader")) == 1


def test_batch_stays_in_flight_while_any_waiter_remains() -> None:
    queue = WriteQueue(7)
    short_timeout = put(queue, b"a", deadline=1.0)
    long_timeout = put(queue, b"b", deadline=5.0)
    (batch,) = queue.take_due("leader")
    queue.expire(1.0, lambda: True)
    assert isinstance(short_timeout.error, CommitUnknown)
    assert long_timeout.outcomes == []
    queue.applied(done(batch))
    assert long_timeout.outcomes == [RESULT]


@pytest.mark.parametrize(("is_sent", "error"), [(False, Overloaded), (True, CommitUnknown)])
def test_write_times_out_behind_one_with_a_later_deadline(*, is_sent: bool, error: type) -> None:
    queue = WriteQueue(7)
    patient, hurried = put(queue, b"a", deadline=5.0), put(queue, b"b", deadline=1.0)
    sent = queue.take_due("leader") if is_sent else []
    queue.expire(1.0, lambda: True)
    assert isinstance(hurried.error, error)
    (batch,) = sent or queue.take_due("leader")
    queue.applied(done(batch))
    assert (patient.outcomes, len(hurried.outcomes)) == ([RESULT], 1)


def test_expired_command_is_removed_from_a_queued_batch() -> None:
    queue = WriteQueue(7)
    put(queue, b"a", deadline=1.0)
    put(queue, b"b", deadline=5.0)
    queue.expire(1.0, lambda: False)
    (batch,) = queue.take_due("leader")
    assert len(batch.commands) == 1


def test_fail_all_reports_commit_unknown_only_for_sent_writes() -> None:
    queue = WriteQueue(7, max_rounds=1)
    sent = put(queue, b"a")
    queue.take_due("leader")
    queued = put(queue, b"b")
    queue.fail_all(Stopping, "bye")
    assert isinstance(sent.error, CommitUnknown)
    assert isinstance(queued.error, Stopping)
    assert len(queue) == 0


def test_batch_that_a_snapshot_may_include_fails_with_commit_unknown() -> None:
    """It is never sent again, and queued writes continue normally."""
    queue = WriteQueue(7, max_rounds=1)
    sent = put(queue, b"a")
    (batch,) = queue.take_due("leader")
    queued = put(queue, b"b")
    queue.snapshot_installed(batch.number)
    assert isinstance(sent.error, CommitUnknown)
    queue.rejected([batch])  # a late rejection has no effect
    queue.applied(replayed(batch))
    (next_batch,) = queue.take_due("other leader")
    assert len(next_batch.commands) == 1
    queue.applied(done(next_batch))
    assert queued.outcomes == [RESULT]
    assert len(queue) == 0


def test_batch_newer_than_the_snapshot_is_resent_unchanged() -> None:
    queue = WriteQueue(7, max_rounds=1)
    waiter = put(queue, b"a")
    (batch,) = queue.take_due("leader")
    queue.snapshot_installed(batch.number - 1)
    assert queue.take_due("leader") == [batch]
    queue.applied(done(batch))
    assert waiter.outcomes == [RESULT]


def test_commands_without_a_key_share_a_batch() -> None:
    queue = WriteQueue(7)
    for _ in range(2):
        queue.add(encode_delete(b"open"), None, Client(9.0))
    (batch,) = queue.take_due("leader")
    assert len(batch.commands) == 2


def test_a_backlog_of_range_transactions_does_not_make_a_round_more_expensive() -> None:
    def run_round(queue: WriteQueue) -> None:
        client = put(queue, b"k")
        transaction, write = queue.take_due("leader")
        queue.applied(done(transaction))
        queue.applied(done(write))
        assert client.outcomes == [RESULT]

    def cost(backlog: int) -> int:
        queue = WriteQueue(7)
        for _ in range(backlog):
            queue.add_transaction(encode_put(b"a", b"v"), None, Client(10.0))
        run_round(queue)
        return executed_lines(run_round, queue)

    assert cost(2000) < 1.5 * cost(200)
