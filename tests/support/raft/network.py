"""A simulated network in which the test decides what happens to every message.

Nothing is delivered automatically. Messages in flight keep their send order; ``held`` messages wait
separately until released. A cut is one-way and drops both later messages and those already in
flight.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from anchor.raft import Message

type MessageFilter = Callable[[Message], bool]


def everything(_: Message) -> bool:
    """Match any message."""
    return True


def between(
    sender: str | None = None, recipient: str | None = None, kind: type | None = None
) -> MessageFilter:
    """Match messages by sender, recipient and type."""

    def matches(message: Message) -> bool:
        return (
            (sender is None or message.sender == sender)
            and (recipient is None or message.recipient == recipient)
            and (kind is None or isinstance(message, kind))
        )

    return matches


class Network:
    """The messages in flight, under the test's control."""

    def __init__(self) -> None:
        self.in_flight: list[Message] = []
        self.held: list[Message] = []
        self.sent: list[Message] = []  # every sent message, for assertions
        self.lost: list[Message] = []
        self._cuts: set[tuple[str, str]] = set()
        self._holds: list[MessageFilter] = []

    def send(self, messages: Iterable[Message]) -> None:
        """Accept messages from a member, subject to cuts and holds."""
        for message in messages:
            self.sent.append(message)
            self._admit(message)

    def _admit(self, message: Message) -> None:
        if (message.sender, message.recipient) in self._cuts:
            self.lost.append(message)
        elif any(hold(message) for hold in self._holds):
            self.held.append(message)
        else:
            self.in_flight.append(message)

    def next(self, which: MessageFilter = everything) -> Message | None:
        """Remove and return the oldest matching message in flight."""
        for position, message in enumerate(self.in_flight):
            if which(message):
                return self.in_flight.pop(position)
        return None

    def take_sent(self) -> list[Message]:
        """Return the messages sent since the last call."""
        sent, self.sent = self.sent, []
        return sent

    # Faults ------------------------------------------------------------------------------

    def drop(self, which: MessageFilter = everything) -> list[Message]:
        """Drop the matching messages in flight and return them, for late delivery."""
        dropped = [m for m in self.in_flight if which(m)]
        self.in_flight = [m for m in self.in_flight if not which(m)]
        self.lost.extend(dropped)
        return dropped

    def duplicate(self, which: MessageFilter = everything) -> None:
        """Put a second copy of the matching messages in flight."""
        self.in_flight.extend([m for m in self.in_flight if which(m)])

    def reverse(self) -> None:
        """Let the newest message arrive first."""
        self.in_flight.reverse()

    def inject(self, *messages: Message) -> None:
        """Put extra messages in flight, such as delayed or duplicated ones."""
        self.in_flight.extend(messages)

    def hold(self, which: MessageFilter) -> None:
        """From now on park matching messages, those in flight included."""
        self._holds.append(which)
        self.held.extend([m for m in self.in_flight if which(m)])
        self.in_flight = [m for m in self.in_flight if not which(m)]

    def release(self) -> None:
        """End all holds and queue the held messages behind those in flight."""
        self._holds.clear()
        parked, self.held = self.held, []
        for message in parked:
            self._admit(message)

    def cut(self, sender: str, recipient: str) -> None:
        """Drop all messages from ``sender`` to ``recipient`` until ``heal``."""
        self._cuts.add((sender, recipient))
        self.drop(between(sender, recipient))

    def is_cut(self, sender: str, recipient: str) -> bool:
        """Whether messages from ``sender`` to ``recipient`` are lost."""
        return (sender, recipient) in self._cuts

    def heal(self) -> None:
        """Restore all links."""
        self._cuts.clear()
