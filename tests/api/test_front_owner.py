"""What the owner answers its front processes, without any process."""

from __future__ import annotations

from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, cast

import gevent
import pytest

from anchor.api.frontend.backend import Front
from anchor.api.frontend.remote_store import DONE, WRITE
from anchor.fsm import Result, encode_delete, encode_put
from anchor.replica.errors import CommitUnknown, DiskFull, NodeError
from tests.api.test_front_store import PUT_DONE, Said

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.api.ipc.channel import Channel
    from anchor.api.store import Store
    from anchor.node.requests.batched import Outcome

GROUPS = [[encode_put(b"a", b"v"), encode_delete(b"b")], [encode_put(b"a", b"w")]]


class Node:
    """One whose disk is full: it takes deletions. ``outcome`` is that of all groups."""

    def __init__(self, outcome: Outcome | None) -> None:
        self.outcome = outcome
        self.together = self
        self.counted: list[tuple[int, NodeError | None]] = []
        self.access_records = SimpleNamespace(access_version=0)
        self.applied_index = self.revision = self.term = self.compacted = 7
        self.leader_id = self.cluster_id = self.member_id = "n1"
        self.speaks_sessions = self.speaks_history = True

    def write(self, what: Any, whose: Any, answer: Any) -> Any:  # noqa: ANN401 - two in one
        """Write groups, or a single command."""
        if isinstance(what, list):
            return self._write_groups(what, answer)
        if what[0] == GROUPS[0][0][0]:
            raise DiskFull(f"no room for {whose.decode()}")
        return Result(existed=True, create_index=7, mod_index=9, version=2, revision=5)

    def _write_groups(self, groups: list[list[bytes]], answer: Callable[[int, Any], None]) -> bool:
        if self.outcome is None:
            return False
        for place in range(len(groups)):
            answer(place, self.outcome)
        return True

    def count_writes(self, _began: float, times: int, error: NodeError | None) -> None:
        """Remember it."""
        self.counted.append((times, error))


def answers_of(node: Node) -> list[tuple[Any, ...]]:
    """Write two groups; give what is answered, in order."""
    said = Said()
    front = Front(cast("Store", node), cast("Channel", said), judges=False)
    front.hear(WRITE, 3, 0, 5.0, GROUPS)
    gevent.sleep(0.001)
    answers = [message[1:] for message in said.messages if message[0] == DONE]
    return sorted(answers)


def test_what_became_of_a_group_is_passed_on_as_it_is() -> None:
    """And counted."""
    node = Node([PUT_DONE])
    assert answers_of(node) == [(3, 0, 0, [PUT_DONE]), (3, 1, 0, [PUT_DONE])]
    assert node.counted == [(2, None), (1, None)]


def test_an_error_is_told_to_all_of_a_group() -> None:
    """Each of them has somebody who waits."""
    unknown = CommitUnknown("nobody knows")
    node, why = Node(unknown), ("commit_unknown", "nobody knows")
    assert answers_of(node) == [(3, 0, 0, [why, why]), (3, 1, 0, [why])]
    assert node.counted == [(2, unknown), (1, unknown)]


@pytest.mark.parametrize("outcome", [None, DiskFull("no room for one of them")])
def test_a_full_disk_refuses_only_what_needs_room(outcome: Outcome | None) -> None:
    """So whoever is in a group with others makes room all the same."""
    refused = [("disk_full", "no room for a")]
    answers = answers_of(Node(outcome))
    assert answers[:2] == [(3, 0, 0, refused), (3, 0, 1, [PUT_DONE])]
    assert answers[2][:3] == (3, 1, 0)
    assert answers[2][3][0][0] == "disk_full"
