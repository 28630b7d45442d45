"""Reports what a bootstrap waits for, and gives a restored cluster all its voters at once.

A new cluster starts with all N voters of ``--bootstrap-expect N`` in its first configuration
(``bootstrap_expect.py``). A restored cluster cannot: ``snapshot restore`` creates it
with one voter, and the other nodes join later. A write that this voter acknowledged alone would
be lost with its disk. A restored node that is started with ``--bootstrap-expect N`` therefore

1. rejects proposals, whether they come from its own clients or are forwarded by a learner;
2. leaves the joining nodes learners until N - 1 of them have caught up;
3. promotes them in one configuration change (joint consensus, thesis §4.3).

Proposals are accepted once the log holds the final configuration, so a write commits only
together with that configuration, on a majority of N. The data directory then records that the
restore is finished, and a cluster that is shrunk later does not wait again.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.conventions.text import counted
from anchor.node.membership.promotion import promotable, promote, promote_together
from anchor.node.membership.views import role_of

if TYPE_CHECKING:
    from anchor.node.dependencies import NodeDependencies
    from anchor.node.membership.join import Joiner


class BootstrapState:
    """The state of this node's bootstrap, derived from its configuration and its directory."""

    def __init__(self, deps: NodeDependencies, joiner: Joiner) -> None:
        self._raft = deps.raft
        self._directory = deps.directory
        self._expect = deps.join_options.bootstrap_expect
        self._joiner = joiner

    @property
    def reason(self) -> str:
        """What this node waits for before it can serve for the first time; empty afterwards."""
        raft = self._raft
        if role_of(raft, raft.id) == "joining":
            return describe_join_state(self._joiner)
        if raft.rejects_proposals:
            if raft.configuration.is_joint:
                return "this node waits for the new voters to confirm their promotion"
            return (
                f"this node was restored from a backup and accepts writes once {self._expect} "
                f"members vote; {counted(1 + len(promotable(raft)), 'of them is', 'of them are')} "
                "up to date. Start the others with new data directories, or restart this node "
                "without --bootstrap-expect"
            )
        configuration = raft.configuration
        may_be_restored = self._expect and configuration.witness is None
        if may_be_restored and len(configuration.voters) == 1 and raft.is_learner:
            return (
                "this node is a learner and waits for its promotion; a restored cluster accepts "
                f"writes once {self._expect} members vote"
            )
        if raft.last_log_index == 1 and raft.leader_id is None:
            voters = ", ".join(sorted(configuration.voters))
            return f"this node waits for a majority of {voters} to elect the first leader"
        return ""

    def configuration_changed(self) -> None:
        """Decide whether the configuration in force allows writes."""
        configuration = self._raft.configuration
        # A joint configuration cannot commit without its outgoing voters.
        depends_on_one_voter = len(configuration.voters_outgoing or configuration.voters) == 1
        if self._directory.identity.restored and not depends_on_one_voter:
            self._directory.finish_restore()
        # Another member can become the leader during the joint phase, and it was not restored.
        # With a witness, an ordinary promotion has a joint phase too.
        is_growing = self._directory.identity.restored or (
            configuration.is_joint and configuration.witness is None
        )
        self._raft.rejects_proposals = bool(self._expect) and depends_on_one_voter and is_growing

    def promote(self) -> bool:
        """As leader, promote learners that have caught up; return whether a change was proposed."""
        if not self._raft.rejects_proposals:
            return promote(self._raft)
        learners = promotable(self._raft)
        return 1 + len(learners) >= self._expect and promote_together(self._raft, learners)


def describe_join_state(joiner: Joiner) -> str:
    """Describe what a node waits for while it is not a member."""
    detail = f": {joiner.reason}" if joiner.reason else ""
    return f"this node is not in a cluster yet{detail}"
