"""Whose turn it is to make a backup: decided by each node for itself, from what it sees.

It is the turn of the first voter by name. Others come after it, in order, once those before them
have not been heard of for a while: one that restarts has its turn back. Where all put theirs into
one folder, they also see that none comes, whatever keeps the others from it: then the second makes
one when two are due, the third when three are. They count from when the last one was done, and wait
for one that grows: where a backup takes longer than the interval, all would make them at once.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.node.backups.folder import BackupFile, Contents
    from anchor.node.node import Node
    from anchor.transport import Transport

PATIENCE_SECONDS = 600.0
"""A node that is away for less is being restarted."""

_NEEDED = {"membership", "leader", "caught_up"}


class Turns:
    """Knows the others."""

    def __init__(
        self,
        node: Node,
        transport: Transport,
        every_seconds: float,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._node = node
        self._transport = transport
        self._every_seconds = every_seconds
        self._patience_seconds = min(PATIENCE_SECONDS, every_seconds)
        self._clock = clock
        self._missed_since: dict[str, float] = {}  # who was never heard of, maybe yet

    def is_due(self, contents: Contents, now: float) -> bool:
        """Whether this node shall make one, at this time since 1970. Ask now and then."""
        newest, turn = contents.newest(now), self._turn(contents)
        if turn is None or newest is None:
            return turn is not None
        if turn == 1:
            return now >= newest.made_at + self._every_seconds
        due_at = self._last_sign(newest, now) + turn * self._every_seconds
        return now >= due_at and not any(
            # Not for one that was begun later: who fails begins anew, and may do so for ever.
            file.made_at < due_at and now < self._last_sign(file, now) + self._every_seconds
            for file in contents.begun
        )

    def _last_sign(self, file: BackupFile, now: float) -> float:
        """Say when somebody was last at it; a file server's clock may be a bit ahead, or wrong."""
        is_credible = file.made_at < file.written_at < now + self._every_seconds
        return file.written_at if is_credible else file.made_at

    def _turn(self, contents: Contents) -> int | None:
        """Give after how many intervals without any it is this node's turn; None: it is not."""
        if not self._is_up_to_date():
            return None
        before = self._before()
        return 1 + before if not before or contents.is_shared(self._node.raft.id) else None

    def _is_up_to_date(self) -> bool:
        """Whether it has what all others have: not while it is cut off, or has just started."""
        return all(check.passed for check in self._node.health() if check.name in _NEEDED)

    def _before(self) -> int:
        """Count who comes before this node and is there."""
        raft = self._node.raft
        return sum(
            map(self._is_there, (each for each in raft.configuration.voters if each < raft.id))
        )

    def _is_there(self, member_id: str) -> bool:
        quiet_seconds = self._transport.quiet_seconds(member_id)
        if quiet_seconds is None:
            now = self._clock()
            quiet_seconds = now - self._missed_since.setdefault(member_id, now)
        else:
            self._missed_since.pop(member_id, None)
        return quiet_seconds < self._patience_seconds
