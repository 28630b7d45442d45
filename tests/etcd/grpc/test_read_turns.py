"""A crowd of readable connections is read in order, and other work runs in between."""

from functools import partial

import gevent
from gevent.queue import Queue

from anchor.etcd.grpc import read_turns
from anchor.etcd.grpc.read_turns import BEHIND_SECONDS, READS_PER_ITERATION, ReadTurns


def test_the_callbacks_of_earlier_reads_run_before_further_reads():
    turns, reads, handled = ReadTurns(), [], Queue()

    def read(number):
        reads.append(number)
        gevent.get_hub().loop.run_callback(lambda: handled.put(len(reads) - number))

    numbers = range(5 * READS_PER_ITERATION)
    for number in numbers:
        if turns.take(partial(read, number)):
            read(number)
    assert max(handled.get(timeout=10) for _ in numbers) <= 2 * READS_PER_ITERATION
    assert reads == list(numbers)
    gevent.idle()
    assert turns.take(lambda: None)


def test_reading_is_behind_only_while_a_connection_has_waited_for_long(monkeypatch):
    turns, reads = ReadTurns(), Queue()
    monkeypatch.setattr(read_turns, "monotonic", lambda: 0.0)
    for _ in range(READS_PER_ITERATION + 1):
        turns.take(partial(reads.put, None))
    assert not turns.is_behind()
    monkeypatch.setattr(read_turns, "monotonic", lambda: BEHIND_SECONDS)
    assert turns.is_behind()
    reads.get(timeout=10)
    assert not turns.is_behind()


def test_deferred_connections_are_read_together_in_a_later_iteration():
    turns, iterations, loop = ReadTurns(), Queue(), gevent.get_hub().loop
    for _ in range(2):
        before = loop.iteration
        for _ in range(3):
            turns.defer(lambda: iterations.put(loop.iteration))
        [iteration] = {iterations.get(timeout=10) for _ in range(3)}
        assert iteration > before
