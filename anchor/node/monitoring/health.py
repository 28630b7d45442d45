"""The readiness checks behind ``/readyz``."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from anchor.conventions.text import counted
from anchor.node.membership.bootstrap_state import describe_join_state
from anchor.node.membership.protocol_version import below_base_message
from anchor.node.membership.views import role_of
from anchor.node.witness_status import leaderless_reason
from anchor.raft import FreeSpace
from anchor.replica.errors import UpgradeInProgress, WrongCluster

if TYPE_CHECKING:
    from anchor.node.monitoring.view import NodeView

NOT_READY = "not_ready"
_REMOVED = "this node was removed from its cluster; to add it back, run `member add ID HOST:PORT`"


class Check(NamedTuple):
    """The result of one check. ``reason`` explains a pass as well as a failure."""

    name: str
    passed: bool
    reason: str
    code: str = NOT_READY  # the error code if the check failed
    etcd_name: str = ""  # etcd's check or alarm for the same situation
    is_warning: bool = False  # it passed, but the operator should see the reason
    public_reason: str = ""  # for unknown callers, so it names no member


def run_checks(node: NodeView) -> list[Check]:
    """Run all readiness checks."""
    reads = [_check_leader(node), _check_caught_up(node)]
    reads = [check._replace(etcd_name="linearizable_read") for check in reads]
    writes = [_check_disk(node), _check_commit(node)]
    return [_check_membership(node), _check_protocol(node), *reads, *writes, _check_voters(node)]


def members_out_of_space(node: NodeView) -> list[str]:
    """Return the members whose lack of space makes this node reject writes.

    That is the node itself, if it is over its quota or its disk is full. On the leader, it is also
    the voters with full disks, once the others are no quorum, not even with the witness.
    """
    raft = node.raft
    full = {raft.id} if node.space.rejects_writes else set()
    voters = raft.configuration.voters | raft.configuration.voters_outgoing
    followers = {i for i, each in raft.progress.items() if each.free_space < FreeSpace.PLENTY}
    has_holders = bool(raft.sole_holders) and raft.sole_holders.isdisjoint(followers)
    if not (has_holders or raft.configuration.is_quorum(voters - followers)):
        full |= followers & voters
    return sorted(full)


def is_up_to_date(checks: list[Check]) -> bool:
    """Return whether the node is a voter that has a leader and has caught up with it."""
    return all(check.passed for check in checks if check.name not in {"disk", "commit", "voters"})


def is_caught_up(checks: list[Check]) -> bool:
    """Like ``is_up_to_date``, but a learner passes too."""
    return is_up_to_date([check for check in checks if check.etcd_name != "non_learner"])


def _check_membership(node: NodeView) -> Check:
    role = role_of(node.raft, node.raft.id)
    if role == "removed":
        return Check("membership", False, _REMOVED, role, public_reason=_REMOVED)
    if reason := node.membership.single_node.reason:
        return Check("membership", False, reason, WrongCluster.code)
    if role == "joining":
        joiner = node.membership.joiner
        # It has no access records yet, so every caller is unknown to it.
        public_reason = _REMOVED if joiner.is_barred else ""
        return Check("membership", False, describe_join_state(joiner), public_reason=public_reason)
    if reason := node.membership.bootstrap.reason:
        return Check("membership", False, reason)
    if role == "learner":
        reason = "this node is a learner and does not vote"
        return Check("membership", False, reason, etcd_name="non_learner")
    return Check("membership", True, "this node is a voter")


def _check_protocol(node: NodeView) -> Check:
    configuration = node.raft.configuration
    if not configuration.is_below_base:
        return Check("protocol", True, "the cluster's protocol is not too old for this node")
    reason = below_base_message(configuration)
    return Check("protocol", False, reason, UpgradeInProgress.code, public_reason=reason)


def _check_voters(node: NodeView) -> Check:
    new_voter = node.membership.new_voter
    if not (reason := new_voter.check()):
        return Check("voters", True, "this node waits for no other voter")
    public_reason = (
        "an unreachable member still counts as a voter, so stop no other node. "
        "If it is gone for good, run `member remove ID`"
    )
    passed = not new_voter.delays_readiness
    return Check("voters", passed, reason, is_warning=passed, public_reason=public_reason)


def _check_leader(node: NodeView) -> Check:
    leader_id, term = node.raft.leader_id, node.raft.term
    advice = f"; {node.timeouts.advice}" if node.timeouts.advice else ""
    if leader_id is None:
        if reason := node.membership.address_family.reason:
            return Check("leader", False, reason, "no_leader", public_reason=reason)
        reason = (
            node.membership.addresses.reason
            or node.black_holes.reason
            or leaderless_reason(node.raft)
            or "no leader is known here"
        )
        return Check("leader", False, f"{reason}{advice}", "no_leader")
    if node.black_holes.reason:
        return Check("leader", False, node.black_holes.reason)
    if node.transport.is_lost(leader_id):
        reason = f"this node cannot reach the peer port of the leader, {leader_id}"
        return Check("leader", False, f"{reason}{advice}", "no_leader")
    if node.stats.elections.is_flapping:
        warning = "leadership is unstable"
        reason = f"{warning}: {leader_id} leads term {term} for now{advice}"
        return Check("leader", True, reason, is_warning=True, public_reason=warning)
    return Check("leader", True, f"{leader_id} leads term {term}{advice}")


def _check_caught_up(node: NodeView) -> Check:
    if node.apply_stall.reason:
        return Check("caught_up", False, node.apply_stall.reason)
    keeps_up, applied = node.stats.apply_lag.keeps_up, node.machine.applied_index
    if not keeps_up and not node.stats.leader_commit_index:
        return Check("caught_up", False, "no leader has reported its commit index yet")
    newest = max(node.stats.leader_commit_index, applied)
    reason = (
        f"{applied} of {counted(newest, 'committed entry is', 'committed entries are')} applied"
    )
    return Check("caught_up", keeps_up, reason)


def _check_commit(node: NodeView) -> Check:
    stall = node.stats.commit_stall
    if not stall.reason:
        return Check("commit", True, "this node is not a stalled leader")
    if stall.lacks_first_commit:
        return Check("commit", False, stall.reason, etcd_name="linearizable_read")
    alarm = "NOSPACE" if stall.blocking_full_members() else ""
    return Check("commit", False, stall.reason, etcd_name=alarm)


def _check_disk(node: NodeView) -> Check:
    if not node.space.accepts_deletions:
        return Check("disk", False, "the disk is full", etcd_name="NOSPACE")
    if node.replica.disk_stalls:
        return Check("disk", False, "the disk does not respond")
    if node.space.is_full:
        return Check("disk", True, "the disk is full: only reads and deletions are accepted")
    return Check("disk", True, "the disk accepts writes")
