"""Detects that this node was removed from the cluster while it was down.

A running member receives the entry that removes it. A member that was down does not: no leader
contacts it again, and it would request pre-votes forever. A member without a leader therefore
sends ``Identify`` to the members that it knows, and to those named in their responses. Each
response carries the sender's current configuration, its index, and whether it is committed.

The node concludes that it was removed only if, for one configuration C at one index,

* C does not contain it, or contains its id with another incarnation;
* a quorum of C's voters (of both majorities if C is joint), each with the incarnation that C
  records, report C at that index as their current configuration;
* at least one of them reports C as committed.

This is safe. C is committed, so it stays in the log. Had a later configuration been committed
before the first response, a quorum of it would hold its entry. That quorum shares a voter with
every quorum of C (thesis §4.1, §4.3), and this voter would have reported the later configuration.
So C was the latest committed configuration when the node sent its requests, and the node is not
in C. Lagging peers prove nothing, because no quorum reports an outdated configuration.

A witness knows no configuration, so only a majority of nodes counts here. That majority also
shares a voter with any half of C that has committed a change with the witness.

The node may be added again a moment later with its existing data. A leader then contacts it, and
the conclusion, which is held only in memory, is dropped (``Raft.mark_removed``). An outdated
conclusion harms no other node: a member that does not campaign still votes and follows.
"""

from __future__ import annotations

import logging
import time
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

import gevent

from anchor.event_loop import aligned_timers
from anchor.node.membership.coordinator import probe
from anchor.node.membership.join import RPC_TIMEOUT_SECONDS
from anchor.raft import Configuration
from anchor.replica.errors import NoLeader
from anchor.transport import JoinRequest, TransportError

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.node.dependencies import NodeDependencies
    from anchor.raft import Member
    from anchor.transport import Identification

POLL_SECONDS = 0.2
LEADERLESS_TIMEOUTS = 3.0  # election timeouts without a leader before the first check
MAX_PAUSE_SECONDS = 10.0
MAX_HOPS = 4  # rounds of following the members named in responses
REMOVED_MESSAGE = (
    "this node was removed from its cluster and now responds with 410. Stop it; to add it back, "
    "run `member add ID HOST:PORT`"
)
VACANT_MESSAGE = "this node was removed automatically, and asks to rejoin while its place is vacant"
RETURNING_MESSAGE = "this node was removed before it started, and asks to join again (--rejoin)"


@dataclass(frozen=True, slots=True)
class ConfigurationReport:
    """The current configuration as reported by one node."""

    member_id: str
    incarnation: int
    configuration: Configuration
    index: int
    committed: bool


class RemovalCheck:
    """Checks whether this node was removed, and asks to rejoin while its place is vacant."""

    def __init__(self, deps: NodeDependencies) -> None:
        self._raft = deps.raft
        self._transport = deps.transport
        self._local = deps.local_member
        self._directory = deps.directory
        self._events = deps.events
        self._peers = deps.peers  # the members' addresses may have changed while it was down
        self._delay_seconds = LEADERLESS_TIMEOUTS * deps.election_timeout_seconds
        self._is_returning = deps.join_options.rejoin  # until it has been a member in this run
        self._initial_index = deps.raft.last_log_index
        self._is_learner = deps.join_options.learner
        self._is_final = False  # the removal is proven, and has left no vacancy
        self._logged: set[str] = set()

    def run(self) -> None:
        """Run the check for the lifetime of the node."""
        suspected = False
        pause_seconds = self._delay_seconds
        check_at = time.monotonic() + pause_seconds
        removal_index = self._earlier_removal_index() if self._is_returning else 0
        while True:
            gevent.sleep(aligned_timers.until(POLL_SECONDS))
            has_contact = self._raft.leader_id or self._raft.last_log_index != self._initial_index
            if has_contact and self._raft.configuration_index > removal_index:
                self._is_returning = False  # A leader has treated it as a member.
            is_settled = self._raft.leader_id is not None or not self._peer_addresses()
            if is_settled and not self._raft.is_removed:
                self._is_final = suspected = False
                self._logged.clear()
                pause_seconds = self._delay_seconds
                check_at = time.monotonic() + pause_seconds
            elif self._raft.is_removed and self._is_final:
                self._warn_once(REMOVED_MESSAGE)
            elif self._local.id not in self._raft.configuration.members and not suspected:
                suspected = True  # its log holds the removal, which may be uncommitted
                check_at = time.monotonic()
            elif time.monotonic() >= check_at:
                self._check()
                pause_seconds = min(2 * pause_seconds, max(MAX_PAUSE_SECONDS, pause_seconds))
                check_at = time.monotonic() + pause_seconds

    def _earlier_removal_index(self) -> int:
        """Return the index of the peers' newest configuration that lacks this node, or 0.

        A leader briefly keeps sending its log to a removed node, so contact proves no membership.
        """
        reports = self._collect_reports()
        indexes = [each.index for each in reports if self._may_rejoin(each.configuration)]
        return max(indexes, default=0)

    def _peer_addresses(self) -> set[str]:
        """Return the addresses of the other members and the peers; empty if no member is known."""
        known: set[str] = set()
        for configuration in (self._raft.committed_configuration, self._raft.configuration):
            known |= {member.address for member in configuration.members.values()}
        known.discard(self._local.address)
        return known | set(self._peers) if known else known

    def _check(self) -> None:
        raft = self._raft
        before = (raft.term, raft.configuration_index)
        reports = self._collect_reports()
        # The requests take seconds, during which this node may have been added again.
        unchanged = before == (raft.term, raft.configuration_index)
        is_proven = unchanged and proves_removal(self._local, reports)
        if is_proven and raft.leader_id is None and not raft.is_removed:
            self._raft.mark_removed()
            reporters = ", ".join(sorted(report.member_id for report in reports))
            message = f"this node was removed while it was down, according to {reporters}"
            self._warn_once(message)
        # Rejoining needs no proof, which a degraded cluster cannot give: the leader decides.
        current = [each for each in reports if is_proven or each.index >= raft.configuration_index]
        vacant = [each for each in current if self._may_rejoin(each.configuration)]
        self._is_final = raft.is_removed and is_proven and not vacant
        for report in vacant:
            peer = report.configuration.members.get(report.member_id)
            if peer and self._request_rejoin(peer):
                self._is_returning = False
                return

    def _may_rejoin(self, configuration: Configuration) -> bool:
        if self._is_returning:
            return self._local.id not in configuration.members
        return self._local.id in configuration.vacancies

    def _request_rejoin(self, peer: Member) -> bool:
        """Send a join request, and return whether the peer is the leader and has accepted it."""
        self._warn_once(RETURNING_MESSAGE if self._is_returning else VACANT_MESSAGE)
        local = self._local
        request = JoinRequest(
            local.id,
            local.address,
            local.http_address,
            local.incarnation,
            forwarded=True,  # The caller tries each peer until it finds the leader.
            rejoin=True,
        )
        if self._is_returning:
            request = replace(request, incarnation=0, rejoin=False, voter=not self._is_learner)
        try:
            response = self._transport.join(peer.address, request, RPC_TIMEOUT_SECONDS)
        except TransportError as error:
            self._warn_once(f"cannot send the join request: {error}")
            return False
        if response.error_code not in {"", NoLeader.code}:
            self._warn_once(f"{peer.id} rejected the join request: {response.error_detail}")
        return not response.error_code

    def _warn_once(self, message: str) -> None:
        if message not in self._logged:
            self._logged.add(message)
            self._events.emit("membership", message, logging.WARNING)

    def _collect_reports(self) -> list[ConfigurationReport]:
        """Query all known members, and the members named in their responses."""
        queried: set[str] = {self._local.address}
        reports: list[ConfigurationReport] = []
        known = self._peer_addresses()
        for _ in range(MAX_HOPS):
            responses = probe(self._transport.identify, sorted(known - queried))
            queried |= known
            for response in filter(None, responses.values()):
                if report := parse_report(response, self._directory.identity.cluster_id):
                    reports.append(report)
                    known |= {member.address for member in report.configuration.members.values()}
            if known <= queried:
                break
        return reports


def parse_report(identity: Identification, cluster_id: str) -> ConfigurationReport | None:
    """Convert a response; return None if it has no configuration of this cluster."""
    if identity.cluster_id != cluster_id or not identity.configuration:
        return None
    try:
        configuration = Configuration.decode(identity.configuration)
    except ValueError:
        return None
    return ConfigurationReport(
        identity.member_id,
        identity.incarnation,
        configuration,
        identity.configuration_index,
        identity.configuration_committed,
    )


def proves_removal(local: Member, reports: Sequence[ConfigurationReport]) -> bool:
    """Return whether the reports prove that the node was removed (see the module docstring)."""
    for claim in reports:
        configuration = claim.configuration
        agreeing = {
            report.member_id
            for report in reports
            if (report.index, report.configuration) == (claim.index, configuration)
            and configuration.has_incarnation(report.member_id, report.incarnation)
        }
        if (
            claim.committed
            and not configuration.has_incarnation(local.id, local.incarnation)
            and configuration.is_quorum(agreeing)
        ):
            return True
    return False
