"""Whom a leader asks first, where its members share a machine.

Theory of operation
===================

A leader tells everybody at once, and the quickest make the quorum (§5.3). That is best where each
member has a machine of its own. Where they share one, they take its processors from each other: the
two that an answer waits for are held up by what the third does, and nobody needs that yet.

So a leader that is ``sparing`` asks no more than make a quorum with it. Each tick, whatever became
of that, the others get what they lack, many entries at once; and then it is seen anew who is to be
asked first: those that have got furthest, so whoever does not answer is not among them for long.
Nothing is promised by fewer disks than otherwise. All this decides is when something is sent.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.raft.progress import ProgressState

if TYPE_CHECKING:
    from collections.abc import Mapping

    from anchor.raft.progress import Progress
    from anchor.raft.raft import Raft


def spare(core: Raft, others: Mapping[str, Progress]) -> None:
    """Note of each of the ``others`` whether a quorum can do without it, until the next tick."""
    configuration, asked = core.configuration, {core.id}
    for member_id in sorted(others, key=lambda member_id: _reluctance(others[member_id])):
        progress = others[member_id]
        is_up_to_date = (
            progress.state is ProgressState.REPLICATE and progress.next_index > core.log.last_index
        )
        progress.spared = (
            core.is_sparing
            and is_up_to_date
            and configuration.has_vote(member_id)  # who has none yet is waited for to catch up
            and configuration.is_quorum(asked)
        )
        if is_up_to_date and progress.has_space:
            asked.add(member_id)


def _reluctance(progress: Progress) -> tuple[bool, int]:
    """By this they are in order: who waits for news itself, and then who has got furthest."""
    return not (progress.eager or progress.awaited_commits), -progress.match_index
