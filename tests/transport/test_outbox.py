"""The outbox: ordering, bounds and merging."""

from __future__ import annotations

import threading

from anchor.raft.messages import AppendEntriesResponse
from anchor.transport.outbox import Outbox, merge_append_responses


def response(match_index: int, read_round: int = 0, **overrides: int) -> AppendEntriesResponse:
    """Build a successful response. ``term``, ``epoch`` and ``success`` can be overridden."""
    return AppendEntriesResponse(
        overrides.get("term", 1),
        "b",
        "a",
        success=bool(overrides.get("success", 1)),
        match_index=match_index,
        rejected_index=0,
        conflict_index=0,
        conflict_term=0,
        read_round=read_round,
        epoch=overrides.get("epoch", 1),
    )


def test_items_are_taken_in_order() -> None:
    outbox: Outbox[int] = Outbox(10, 100)
    for number in range(5):
        assert outbox.put(number)
    assert [outbox.take() for _ in range(5)] == list(range(5))


def test_item_bypasses_the_queue_only_if_that_is_empty() -> None:
    outbox, sent, is_writable = Outbox[str](10, 100), list[str](), True

    def send(item: str) -> bool:
        if is_writable:
            sent.append(item)
        return is_writable

    outbox.try_send = send
    assert outbox.send_or_put("a")
    is_writable = False
    assert outbox.send_or_put("b")
    is_writable = True
    assert outbox.send_or_put("c")
    assert (sent, outbox.take(), outbox.take()) == (["a"], "b", "c")
    outbox.close()
    assert not outbox.send_or_put("d")


def test_oldest_item_is_dropped_beyond_either_bound() -> None:
    outbox: Outbox[str] = Outbox(3, 100)
    for item in "abcd":
        outbox.put(item, 10)
    assert (len(outbox), outbox.dropped) == (3, 1)
    outbox.put("big", 85)
    assert [outbox.take(), outbox.take(), len(outbox)] == ["d", "big", 0]
    outbox.put("far too big", 1000)
    assert outbox.take() == "far too big"


def test_offer_fails_instead_of_dropping() -> None:
    outbox: Outbox[str] = Outbox(2, 100)
    assert outbox.offer("a", 90)
    assert not outbox.offer("b", 20)
    assert outbox.offer("c", 5)
    assert not outbox.offer("d", 1)
    assert [outbox.take(), outbox.take()] == ["a", "c"]


def test_closed_outbox_rejects_items_and_can_be_drained() -> None:
    outbox: Outbox[str] = Outbox(10, 100)
    outbox.put("a")
    outbox.close()
    assert not outbox.put("b")
    assert [outbox.take(), outbox.take()] == ["a", None]
    discarded: Outbox[str] = Outbox(10, 100)
    discarded.put("a")
    discarded.close(discard=True)
    assert discarded.take() is None


def test_put_and_close_wake_the_consumer() -> None:
    outbox: Outbox[str] = Outbox(10, 100)
    taken: list[str | None] = []
    got_one = threading.Event()

    def take_all() -> None:
        while True:
            taken.append(outbox.take())
            got_one.set()
            if taken[-1] is None:
                return

    taker = threading.Thread(target=take_all)
    taker.start()
    outbox.put("a")
    assert got_one.wait(60)
    outbox.close()
    taker.join(60)
    assert not taker.is_alive()
    assert taken == ["a", None]


def test_only_successes_of_one_epoch_and_term_are_merged() -> None:
    assert merge_append_responses(response(5, 1), response(7, 2)) == response(7, 2)
    assert merge_append_responses(response(9, 1), response(7, 2)) == response(9, 2)
    assert merge_append_responses(response(5), response(7, epoch=2)) is None
    assert merge_append_responses(response(5), response(7, term=2)) is None
    assert merge_append_responses(response(5, success=0), response(7)) is None
    assert merge_append_responses(response(5), response(7, success=0)) is None
