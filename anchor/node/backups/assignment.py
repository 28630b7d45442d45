"""Whose turn it is to make a backup: decided by each node for itself, from what it sees.

It is the turn of the first voter by name. Others come after it, in order, once those before them
have not been heard of for a while: one that restarts has its turn back. Where all put theirs into
one folder, they also see that none comes, whatever keeps the others from it: then the second makes
one when two are due, the third when three are. But not while a first attempt is seen to get on:
where a backup takes longer than the interval, all would make them at once.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from anchor.node.backups.directory import BackupFile, Contents
    from anchor.node.node import Node
    from anchor.transport import Transport

PATIENCE_SECONDS = 600.0
"""A node that is away for less is being restarted; a backup that rests for less is only slow."""

_NEEDED = {"membership", "leader", "caught_up"}


class Signs:
    """Signs of life in the folder: that files change. Their times are of another clock."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._changed_at = clock()
        self._whole: list[Path] = []
        # By node, its first attempt since these changed. Who fails begins anew, and may for ever.
        self._attempts: dict[str, BackupFile] = {}

    def still_seconds(self, contents: Contents) -> float:
        """Take in what is there, and say for how long no backup has come, gone, or got on."""
        whole = [file.path for file in contents.files]
        if whole != self._whole:
            self._whole, self._attempts, self._changed_at = whole, {}, self._clock()
        for file in contents.begun:
            seen = self._attempts.get(file.node_id)
            if seen is None or (seen.path == file.path and seen != file):
                self._attempts[file.node_id], self._changed_at = file, self._clock()
        return self._clock() - self._changed_at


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
        self._signs = Signs(clock)
        self._is_shared = False  # it stays so when the last file of another node has gone

    def is_due(self, contents: Contents, now: float) -> bool:
        """Whether this node shall make one, at this time since 1970. Ask now and then."""
        self._is_shared |= contents.is_shared(self._node.raft.id)
        still_seconds, turn = self._signs.still_seconds(contents), self._turn()
        if turn is None or still_seconds < (turn - 1) * self._patience_seconds:
            return False
        newest = contents.newest(now)
        return newest is None or now - newest.made_at >= turn * self._every_seconds

    def _turn(self) -> int | None:
        """Give after how many intervals without any it is this node's turn; None: it is not."""
        if not self._is_up_to_date():
            return None
        before = self._before()
        return 1 + before if not before or self._is_shared else None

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
