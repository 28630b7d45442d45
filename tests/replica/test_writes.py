"""The life of a write, from gathered to applied, without greenlets or clocks."""

from __future__ import annotations

import pytest

from anchor.fsm import BatchOutcome, Result, encode_put
from anchor.replica.errors import (
    CommitUnknown,
    NodeError,
    NoLeader,
    Overloaded,
    Stopping,
)
from anchor.replica.writes import MAX_ROUND_BYTES, Batch, WriteQueue

RESULT = Result(existed=False, create_index=1, mod_index=1, version=1)


class Client:
    """Waits like a client does, and remembers what it was told."""

    def __init__(self, deadline: float = 10.0) -> None:
        self.deadline = deadline
        self.outcomes: list[object] = []

    def resolve(self, outcome: object) -> None:
        """Be told."""
        self.outcomes.append(outcome)

    @property
    def error(self) -> NodeError:
        """The one thing it was told, which must be an error."""
        (outcome,) = self.outcomes
        assert isinstance(outcome, NodeError)
        return outcome


def put(queue: WriteQueue, key: bytes, deadline: float = 10.0) -> Client:
    """Gather one write."""
    client = Client(deadline)
    queue.add(encode_put(key, b"v"), key, client)
    return client


def done(batch: Batch) -> BatchOutcome:
    """What the state machine says of a batch it applied."""
    return BatchOutcome(
        7, batch.number, [(0, 1, 1, 1, 0, b"")] * len(batch.commands), replayed=False
    )


def replayed(batch: Batch) -> BatchOutcome:
    """What it says of one it skipped."""
    return BatchOutcome(7, batch.number, [], replayed=True)


def test_writes_gather_into_one_batch() -> None:
    """What has gathered is handed out together, as one log entry."""
    queue = WriteQueue(7)
    clients = [put(queue, b"a"), put(queue, b"b")]
    (batch,) = queue.take_due("leader")
    assert len(batch.commands) == 2
    queue.applied(done(batch))
    assert [client.outcomes for client in clients] == [[RESULT], [RESULT]]


def test_a_key_is_never_written_twice_in_one_batch() -> None:
    """Two writes of one key get two entries, so that mod_index tells them apart."""
    queue = WriteQueue(7)
    for key in (b"a", b"b", b"a", b"a"):
        put(queue, key)
    batches = queue.take_due("leader")
    assert [len(batch.commands) for batch in batches] == [2, 1, 1]
    assert [batch.number for batch in batches] == [1, 2, 3]


def test_a_whole_batch_is_one_entry_and_has_one_answer() -> None:
    """No other write joins it, before or behind, not even of another key."""
    queue, loader = WriteQueue(7), Client()
    first = put(queue, b"a")
    queue.add_batch([encode_put(b"b", b"v"), encode_put(b"c", b"v")], loader)
    last = put(queue, b"d")
    queue.add(b"about no key", None, last)
    batches = queue.take_due("leader")
    assert [len(batch.commands) for batch in batches] == [1, 2, 2]
    whole = done(batches[1])
    for outcome in (done(batches[0]), whole, done(batches[2])):
        queue.applied(outcome)
    assert (first.outcomes, loader.outcomes, last.outcomes) == ([RESULT], [whole], [RESULT] * 2)


def test_a_whole_batch_that_was_overtaken_is_gathered_anew() -> None:
    """As a whole again."""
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


def test_a_whole_batch_runs_out_of_time_as_a_whole() -> None:
    """And makes room for others; one that finds no room is refused at once."""
    queue, loader = WriteQueue(7, max_waiting_bytes=100), Client(deadline=1.0)
    queue.add_batch([encode_put(b"b", 40 * b"v"), encode_put(b"c", b"v")], loader)
    with pytest.raises(Overloaded):
        queue.add_batch([encode_put(b"b", 40 * b"v")], Client())
    queue.expire(2.0, lambda: False)
    assert isinstance(loader.error, NoLeader)
    assert queue.take_due("leader") == []
    queue.add_batch([encode_put(b"b", 80 * b"v")], Client())


def test_a_round_has_one_transaction_on_a_range_of_keys() -> None:
    """Each may delete 10,000 keys: many in a row would cost the leader its office.

    They go in order, and hold up no other write.
    """
    queue, clients = WriteQueue(7, max_rounds=1), [Client() for _ in range(3)]
    for number, client in enumerate(clients):
        queue.add_transaction(b"deletion %d" % number, None, client)
    writer = put(queue, b"a")
    rounds = []
    while batches := queue.take_due("leader"):
        rounds.append([batch.commands for batch in batches])
        for batch in batches:
            queue.applied(done(batch))
    deletions = [[b"deletion %d" % number] for number in range(3)]
    assert rounds == [[deletions[0], [encode_put(b"a", b"v")]], [deletions[1]], [deletions[2]]]
    assert [client.outcomes for client in (*clients, writer)] == [[RESULT]] * 4


def test_a_round_stays_within_its_size() -> None:
    """What is more waits for the next one, in order."""
    queue = WriteQueue(7, max_batch_bytes=1, max_rounds=1)
    for key in (b"a", b"b", b"c"):
        queue.add(encode_put(key, bytes(MAX_ROUND_BYTES // 2)), key, Client())
    first, *more = queue.take_due("leader")
    assert not more
    queue.applied(done(first))
    assert [batch.number for batch in queue.take_due("leader")] == [2]


def test_a_batch_that_was_applied_keeps_no_values() -> None:
    """Forwarding remembers the last 256, in case they are refused."""
    queue = WriteQueue(7)
    put(queue, b"a")
    (batch,) = queue.take_due("leader")
    queue.applied(done(batch))
    assert (batch.commands, batch.payload) == ([], b"")
    queue.rejected([batch])
    assert queue.take_due("leader") == []


def test_a_batch_stays_within_its_size() -> None:
    """A batch that would grow too large is closed, and a new one begun."""
    queue = WriteQueue(7, max_batch_bytes=20)
    for key in (b"a" * 8, b"b" * 8):
        put(queue, key)
    assert len(queue.take_due("leader")) == 2


def test_only_so_many_rounds_are_on_their_way() -> None:
    """While the window is full, writes gather; a whole round must land to open it."""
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


def test_all_rounds_together_stay_within_the_size_of_one() -> None:
    """However many may be on their way: more would hold up heartbeats."""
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


def test_all_rounds_together_have_one_transaction_on_a_range_of_keys() -> None:
    """They may be committed together, and are applied at once then."""
    queue = WriteQueue(7, max_rounds=10)
    queue.add_transaction(b"first", None, Client())
    (first,) = queue.take_due("leader")
    queue.add_transaction(b"second", None, Client())
    assert queue.take_due("leader") == []
    put(queue, b"a")
    assert [batch.commands for batch in queue.take_due("leader")] == [[encode_put(b"a", b"v")]]
    queue.applied(done(first))
    assert [batch.commands for batch in queue.take_due("leader")] == [[b"second"]]


def test_more_than_may_wait_is_refused() -> None:
    """Memory is bounded: what does not fit is refused and has no effect."""
    queue = WriteQueue(7, max_waiting_bytes=10)
    put(queue, b"a")
    with pytest.raises(Overloaded):
        put(queue, b"b" * 10)
    (batch,) = queue.take_due("leader")
    assert len(batch.commands) == 1


def test_a_new_leader_gets_everything_undecided_again() -> None:
    """In the order of their numbers, old ones before new ones."""
    queue = WriteQueue(7)
    put(queue, b"a")
    (first,) = queue.take_due(("term 1", "n1"))
    put(queue, b"b")
    again = queue.take_due(("term 2", "n2"))
    assert again[0] is first
    assert [batch.number for batch in again] == [1, 2]
    assert queue.take_due(("term 2", "n2")) == []


def test_refused_batches_are_gathered_again() -> None:
    """In their order, to the same leader too; a spent number is not used again."""
    queue = WriteQueue(7)
    put(queue, b"a")
    put(queue, b"a")
    refused = queue.take_due("leader")
    put(queue, b"b")
    queue.rejected(refused)
    again = queue.take_due("leader")
    assert [batch.commands for batch in again[:2]] == [batch.commands for batch in refused]
    assert [batch.number for batch in again] == [3, 4, 5]


def test_a_refused_batch_in_doubt_keeps_its_number() -> None:
    """Another leader may have it in its log: only the same number cannot be applied twice."""
    queue = WriteQueue(7)
    put(queue, b"a")
    queue.take_due("one leader")
    batches = queue.take_due("another leader")
    queue.rejected(batches)
    assert queue.take_due("another leader") == batches


def test_what_was_answered_no_leader_is_never_written() -> None:
    """Refused, and late for one of its clients: the others' writes go on without it."""
    queue = WriteQueue(7)
    hurried = put(queue, b"a", deadline=1.0)
    put(queue, b"b", deadline=5.0)
    queue.rejected(queue.take_due("leader"))
    queue.expire(1.0, lambda: False)
    assert isinstance(hurried.error, NoLeader)
    (batch,) = queue.take_due("leader")
    assert batch.commands == [encode_put(b"b", b"v")]


def test_lost_touch_hands_out_again() -> None:
    """A broken stream may have lost what was on it."""
    queue = WriteQueue(7)
    put(queue, b"a")
    (batch,) = queue.take_due("leader")
    queue.connection_lost()
    assert queue.take_due("leader") == [batch]


def test_a_batch_seen_twice_answers_once() -> None:
    """The second copy in the log finds nobody waiting."""
    queue = WriteQueue(7)
    client = put(queue, b"a")
    (batch,) = queue.take_due("leader")
    queue.applied(done(batch))
    queue.applied(replayed(batch))
    assert client.outcomes == [RESULT]
    assert len(queue) == 0


def test_an_overtaken_batch_is_numbered_anew() -> None:
    """Replayed while its clients still wait: it never happened, and is proposed again."""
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


def test_without_a_leader_a_late_write_promises_that_nothing_happened() -> None:
    """Never handed out: no_leader, not commit_unknown."""
    queue = WriteQueue(7)
    client = put(queue, b"a", deadline=1.0)
    queue.expire(0.9, lambda: False)
    assert client.outcomes == []
    queue.expire(1.0, lambda: False)
    assert isinstance(client.error, NoLeader)
    assert queue.take_due("leader") == []


def test_a_leader_that_only_refused_makes_it_overloaded() -> None:
    """Refused every time: nothing happened either."""
    queue = WriteQueue(7)
    client = put(queue, b"a", deadline=1.0)
    queue.rejected(queue.take_due("leader"))
    queue.expire(1.0, lambda: True)
    assert isinstance(client.error, Overloaded)


def test_once_handed_out_the_fate_of_a_late_write_is_unknown() -> None:
    """Also when it was refused later on: the first copy may still be committed."""
    queue = WriteQueue(7)
    client = put(queue, b"a", deadline=1.0)
    queue.take_due("one leader")
    queue.rejected(queue.take_due("another leader"))
    queue.expire(1.0, lambda: True)
    assert isinstance(client.error, CommitUnknown)
    assert len(queue) == 0


def test_who_was_told_that_it_is_late_is_told_nothing_more() -> None:
    """While others of its batch have time, and when all of it is done."""
    queue = WriteQueue(7)
    hasty, patient = put(queue, b"a", deadline=1.0), put(queue, b"b", deadline=10.0)
    (batch,) = queue.take_due("leader")
    for now in (1.0, 2.0):
        queue.expire(now, lambda: True)
    queue.applied(done(batch))
    assert isinstance(hasty.error, CommitUnknown)
    assert patient.outcomes == [RESULT]


def test_an_expired_batch_makes_room_in_the_window() -> None:
    """What nobody waits for does not block what is waited for."""
    queue = WriteQueue(7, max_rounds=1)
    put(queue, b"a", deadline=1.0)
    queue.take_due("leader")
    put(queue, b"b")
    queue.expire(1.0, lambda: True)
    assert len(queue.take_due("leader")) == 1


def test_a_batch_with_patient_clients_stays() -> None:
    """Those in a hurry are answered, the others go on waiting."""
    queue = WriteQueue(7)
    hurried = put(queue, b"a", deadline=1.0)
    patient = put(queue, b"b", deadline=5.0)
    (batch,) = queue.take_due("leader")
    queue.expire(1.0, lambda: True)
    assert isinstance(hurried.error, CommitUnknown)
    assert patient.outcomes == []
    queue.applied(done(batch))
    assert patient.outcomes == [RESULT]


def test_late_commands_leave_a_gathering_batch() -> None:
    """Not handed out yet, a write answered no_leader must not be written afterwards."""
    queue = WriteQueue(7)
    put(queue, b"a", deadline=1.0)
    put(queue, b"b", deadline=5.0)
    queue.expire(1.0, lambda: False)
    (batch,) = queue.take_due("leader")
    assert len(batch.commands) == 1


def test_a_stopping_node_answers_everybody() -> None:
    """Those whose writes were handed out cannot be told that nothing happened."""
    queue = WriteQueue(7, max_rounds=1)
    handed_out = put(queue, b"a")
    queue.take_due("leader")
    gathering = put(queue, b"b")
    queue.fail_all(Stopping, "bye")
    assert isinstance(handed_out.error, CommitUnknown)
    assert isinstance(gathering.error, Stopping)
    assert len(queue) == 0


def test_a_snapshot_leaves_the_fate_of_what_it_may_include_unknown() -> None:
    """It is answered so and never handed out again; what still gathers is done as ever."""
    queue = WriteQueue(7, max_rounds=1)
    handed_out = put(queue, b"a")
    (batch,) = queue.take_due("leader")
    gathering = put(queue, b"b")
    queue.snapshot_installed(batch.number)
    assert isinstance(handed_out.error, CommitUnknown)
    queue.rejected([batch])  # this answer comes too late to be of use
    queue.applied(replayed(batch))
    (next_batch,) = queue.take_due("other leader")
    assert len(next_batch.commands) == 1
    queue.applied(done(next_batch))
    assert gathering.outcomes == [RESULT]
    assert len(queue) == 0


def test_what_a_snapshot_cannot_include_goes_on() -> None:
    """A batch with a number above its origin's last one is handed out again, as it was."""
    queue = WriteQueue(7, max_rounds=1)
    waiter = put(queue, b"a")
    (batch,) = queue.take_due("leader")
    queue.snapshot_installed(batch.number - 1)
    assert queue.take_due("leader") == [batch]
    queue.applied(done(batch))
    assert waiter.outcomes == [RESULT]


def test_commands_without_a_key_share_a_batch() -> None:
    """Those about sessions write no key of a client's."""
    queue = WriteQueue(7)
    for _ in range(2):
        queue.add(b"open", None, Client(9.0))
    (batch,) = queue.take_due("leader")
    assert len(batch.commands) == 2
