"""The outbox: ordering and bounds."""

from __future__ import annotations

import threading

from anchor.transport.outbox import Outbox


def test_items_are_taken_in_order() -> None:
    outbox: Outbox[int] = Outbox(10, 100)
    for number in range(5):
        assert outbox.put(number)
    assert [outbox.pop() for _ in range(5)] == list(range(5))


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
    assert (sent, outbox.pop(), outbox.pop()) == (["a"], "b", "c")
    outbox.close()
    assert not outbox.send_or_put("d")


def test_oldest_item_is_dropped_beyond_either_bound() -> None:
    outbox: Outbox[str] = Outbox(3, 100)
    for item in "abcd":
        outbox.put(item, 10)
    assert len(outbox) == 3
    outbox.put("big", 85)
    assert [outbox.pop(), outbox.pop(), len(outbox)] == ["d", "big", 0]
    outbox.put("far too big", 1000)
    assert outbox.pop() == "far too big"


def test_offer_fails_instead_of_dropping() -> None:
    outbox: Outbox[str] = Outbox(2, 100)
    assert outbox.offer("a", 90)
    assert not outbox.offer("b", 20)
    assert outbox.offer("c", 5)
    assert not outbox.offer("d", 1)
    assert [outbox.pop(), outbox.pop()] == ["a", "c"]


def test_closed_outbox_rejects_items_and_can_be_drained() -> None:
    outbox: Outbox[str] = Outbox(10, 100)
    outbox.put("a")
    outbox.close()
    assert not outbox.put("b")
    assert [outbox.pop(), outbox.pop()] == ["a", None]
    discarded: Outbox[str] = Outbox(10, 100)
    discarded.put("a")
    discarded.close(discard=True)
    assert discarded.pop() is None


def test_put_and_close_wake_the_consumer() -> None:
    outbox: Outbox[str] = Outbox(10, 100)
    taken: list[str | None] = []
    got_one = threading.Event()

    def take_all() -> None:
        while True:
            outbox.wait()
            taken.append(outbox.pop())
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
