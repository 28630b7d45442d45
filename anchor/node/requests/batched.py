"""Serves writes and reads that come many at a time, as from the front processes of this node.

No greenlet waits for any of them: whoever asks is called back. What can be done at once for all of
them is done once, so a write costs the node little more than consensus and state do.

Where anything is unusual (a full disk, a node that stops), ``False`` says that nothing was taken:
then each is asked for by itself, as ``Serving`` has it, which knows what to say.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, TypeAlias, cast

from anchor.fsm import BatchOutcome, FsmError
from anchor.node.consistency import Consistency
from anchor.node.diskspace.storage_load import DirectoryLoad
from anchor.node.requests.callbacks import AmongOthers
from anchor.node.requests.read_cache import LatelyRead
from anchor.replica.errors import NodeError, Overloaded, Stopping
from anchor.storage import StorageError

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from anchor.fsm import ResultFields
    from anchor.node.dependencies import NodeDependencies
    from anchor.node.monitoring.requests import RequestStats
    from anchor.node.node import Node
    from anchor.node.requests.blocking import Serving


Outcome: TypeAlias = "list[ResultFields] | NodeError"
"""What became of some writes: of each, if all were done or refused one by one."""


class _Writes:
    """Writes that wait together: a ``replica.writes.Pending``."""

    __slots__ = ("_answer", "_group", "deadline")

    def __init__(self, answer: Callable[[int, Outcome], None], group: int, deadline: float) -> None:
        self._answer = answer
        self._group = group
        self.deadline = deadline

    def resolve(self, outcome: object) -> None:
        """Pass it on."""
        done = outcome.raw_results if isinstance(outcome, BatchOutcome) else outcome
        self._answer(self._group, cast("Outcome", done))


class _Reads:
    """Reads that wait together for this node to be as fresh as asked: the same."""

    __slots__ = ("_answer", "deadline")

    def __init__(self, answer: Callable[[NodeError | None], None], deadline: float) -> None:
        self._answer = answer
        self.deadline = deadline

    def resolve(self, outcome: object) -> None:
        """Pass it on."""
        self._answer(outcome if isinstance(outcome, NodeError) else None)


class Together:
    """The same node for many requests at a time."""

    def __init__(
        self, node: Node, parts: NodeDependencies, serving: Serving, requests: RequestStats
    ) -> None:
        self._node = node
        self._replica = node.replica
        self._get = LatelyRead(parts.machine).get
        self._serving = serving
        self._load = DirectoryLoad(parts.directory)
        self._alone = node.membership.single_node
        self._requests = requests
        self.among_others = AmongOthers(node, self, requests, serving.lease_covers_now)

    @property
    def is_usual(self) -> bool:
        """Whether nothing but the usual is to be said to clients."""
        node = self._node
        space = node.space
        return node.is_serving and not (
            space.needs_cleanup
            or space.rejects_writes
            or self._alone.reason
            or node.apply_stall.reason
        )

    def write(
        self,
        groups: Sequence[list[bytes]],
        deadline: float,
        answer: Callable[[int, Outcome], None],
    ) -> bool:
        """Have groups of commands applied, each as one entry: none may write a key twice.

        ``answer`` gets the place of each group, and what became of it.
        """
        if not self.is_usual or any(map(self._load.is_too_costly, groups)):
            return False
        add = self._replica.writes.add_batch
        for place, commands in enumerate(groups):
            waiter = _Writes(answer, place, deadline)
            try:
                add(commands, waiter)
            except Overloaded as error:
                waiter.resolve(error)
        self._node.attend()
        return True

    def read(
        self,
        consistency: Consistency,
        deadline: float,
        answer: Callable[[NodeError | None], None],
    ) -> bool:
        """Have ``answer`` called once ``get`` is as fresh as asked."""
        if not self.is_usual:
            return False
        is_lease = consistency is Consistency.LEASE
        if consistency is Consistency.STALE or (is_lease and self._serving.lease_covers_now()):
            answer(None)
        else:
            self._replica.read(_Reads(answer, deadline), lease=is_lease)
            self._node.attend()
        return True

    def get(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """Give the records of these keys as they are here; raises a NodeError."""
        try:
            return self._get(keys)
        except (StorageError, FsmError) as error:
            self._node.die_of(error)
            raise Stopping("the node is stopping; nothing was read") from None

    def count_writes(self, began: float, times: int, error: NodeError | None = None) -> None:
        """Count so many that were done, or were not."""
        if error is not None:
            self._requests.write_failed(error, times)
        else:
            self._requests.writes.add(time.monotonic() - began, times)

    def count_reads(self, began: float, times: int) -> None:
        """Count so many that were answered."""
        self._requests.reads.add(time.monotonic() - began, times)
