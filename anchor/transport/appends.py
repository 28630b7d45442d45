"""The appends that wait for a member's stream: cut, joined, and spared what need not travel.

The core sends ahead, in messages that suit a fast link. On a slow one they wait here and leave in
:class:`Portions`: a follower takes two halves of an append as well as the whole, and acknowledges
each. What is of no use any more does not leave at all: messages of a replication epoch that is
over, and entries that were said in this one already. (Once a probe has succeeded the core sends
them again. Had they not arrived, the follower would refuse what follows, and a new epoch begin.)

A stream whose first append is large begins with the same without its entries: then the member knows
at once who speaks, and that there is a leader, however long the rest takes.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from anchor.raft.entry import first_that_fit, size_of
from anchor.raft.messages import AppendEntries
from anchor.transport.chunk_size import WORTH_MEASURING_BYTES, Portions
from anchor.transport.outbox import Outbox

if TYPE_CHECKING:
    from anchor.raft.entry import Entry
    from anchor.raft.messages import AppendEntriesResponse
    from anchor.transport.options import TransportOptions


class Appends(Outbox[AppendEntries]):
    """The outbox of one stream of appends."""

    def __init__(self, options: TransportOptions) -> None:
        super().__init__(options.max_queued_messages, options.max_queued_bytes)
        self._portions = Portions(options.max_merged_append_bytes, options.round_seconds)
        self._newest: AppendEntries | None = None  # the last to say anything new in its epoch
        self._is_new = True

    def append(self, message: AppendEntries) -> bool:
        """Add what is news of it to the end; False once closed."""
        newest = self._newest
        if newest is None or message.epoch != newest.epoch or message.term != newest.term:
            self.clear()  # that belongs to an epoch which is over
            self._newest = message
        elif message.entries:
            said = newest.entries
            if said and newest.prev_log_index <= message.prev_log_index < said[-1].index:
                message = _without_entries_of(newest, message)
            if message.entries:
                self._newest = message
        size_bytes = append_size_bytes(message)
        is_small = size_bytes < WORTH_MEASURING_BYTES and not self._portions.under_way_bytes
        if is_small and not self._items and not self.closed and self.send_at_once(message):
            self._is_new = False
            return True
        return self.put(message, size_bytes)

    def pop(self) -> AppendEntries | None:
        """Take the next portion, the one before having left; None if there is nothing."""
        portions, items = self._portions, self._items
        if portions.under_way_bytes:
            portions.ended()
        if not items:
            return None
        message, size_bytes = items[0]
        if self._is_new:
            self._is_new = False
            if size_bytes >= WORTH_MEASURING_BYTES:
                return replace(message, entries=())
        items.popleft()
        self._bytes -= size_bytes
        if size_bytes > portions.size_bytes:
            message, size_bytes = self._cut(message, size_bytes)
        while items and size_bytes + items[0][1] <= portions.size_bytes:
            joined = join_appends(message, items[0][0])
            if joined is None:
                break
            message, added_bytes = joined, items.popleft()[1]
            size_bytes += added_bytes
            self._bytes -= added_bytes
        if size_bytes >= WORTH_MEASURING_BYTES:
            portions.begins(size_bytes)
        return message

    def _cut(self, message: AppendEntries, size_bytes: int) -> tuple[AppendEntries, int]:
        """Give as much of it as is to leave at once, an entry at least; the rest stays first."""
        entries = tuple(first_that_fit(message.entries, self._portions.size_bytes))
        if len(entries) == len(message.entries):
            return message, size_bytes
        rest = _from(entries[-1], message, message.entries[len(entries) :])
        rest_bytes = append_size_bytes(rest)
        self._items.appendleft((rest, rest_bytes))
        self._bytes += rest_bytes
        return replace(message, entries=entries), size_bytes - rest_bytes


def append_size_bytes(message: AppendEntries) -> int:
    """About how many bytes this is on the wire."""
    return 64 + size_of(message.entries) + 4 * len(message.entries)


def join_appends(older: AppendEntries, newer: AppendEntries) -> AppendEntries | None:
    """Two appends as one, if the newer goes on exactly where the older ends.

    A follower does the same with the one as with the two, and its one answer acknowledges both.
    So it is with a heartbeat that asks for the very place where the older begins.
    """
    entries = older.entries
    if newer.epoch != older.epoch or newer.term != older.term:
        return None
    if newer.prev_log_index == older.prev_log_index + len(entries):
        if newer.prev_log_term != (entries[-1].term if entries else older.prev_log_term):
            return None
    elif newer.entries or newer.prev_log_index != older.prev_log_index:
        return None
    return AppendEntries(
        older.term,
        older.sender,
        older.recipient,
        older.prev_log_index,
        older.prev_log_term,
        entries + newer.entries if newer.entries else entries,
        max(older.commit_index, newer.commit_index),
        max(older.read_round, newer.read_round),
        older.epoch,
    )


def overtaking(
    heartbeat: AppendEntries, last_answer: AppendEntriesResponse | None
) -> AppendEntries | None:
    """Give a heartbeat as the member may hear it before all that is on its stream, if it may.

    It asks about no entry then, since those may still be on their way: any log matches. For the
    core that is an answer once it knows where the logs meet, by a first success in its epoch.
    """
    if (
        last_answer is None
        or not last_answer.success
        or (last_answer.term, last_answer.epoch) != (heartbeat.term, heartbeat.epoch)
    ):
        return None
    return replace(heartbeat, prev_log_index=0, prev_log_term=0)


def _end_of(message: AppendEntries) -> int:
    """The last index it speaks of."""
    return message.prev_log_index + len(message.entries)


def _without_entries_of(older: AppendEntries, newer: AppendEntries) -> AppendEntries:
    """Let the newer go on where the older ends."""
    return _from(older.entries[-1], newer, newer.entries[_end_of(older) - newer.prev_log_index :])


def _from(last: Entry, message: AppendEntries, entries: tuple[Entry, ...]) -> AppendEntries:
    """The same message with these entries, which follow the last one."""
    return replace(message, prev_log_index=last.index, prev_log_term=last.term, entries=entries)
