"""Detects that this node was removed from the cluster while it was down.

A running member receives the entry that removes it. A member that was down does not: no leader
contacts it again, and it would request pre-votes forever. A member without a leader therefore sends
``Identify`` to the members that it knows, and to those named in their responses. Each response
carries the sender's current configuration, its index, and whether it is committed.

The node concludes that it was removed only if, for one configuration C at one index,

* C does not contain it, or contains its id with another incarnation;
* a quorum of C's voters (of both majorities if C is joint), each with the incarnation that C
  records, report C at that index as their current configuration;
* at least one of them reports C as committed.

This is safe. C is committed, so it stays in the log. Had a later configuration been committed
before the first response, a quorum of it would hold its entry. That quorum shares a voter with
every quorum of C (thesis §4.1, §4.3), and this voter would have reported the later configuration.
So C was the latest committed configuration when the node sent its requests, and the node is not in
C. Lagging peers prove nothing, because no quorum reports an outdated configuration.

The node may be added again a moment later with its existing data. A leader then contacts it, and
the conclusion, which is held only in memory, is dropped (``Raft.told_removed``). An outdated
conclusion harms no other node: a member that does not campaign still votes and follows.
"""

from __future__ import annotations

import logging
import time
from typing import TYPE_CHECKING

import gevent

from anchor.frozen import frozen
from anchor.raft import Configuration
from anchor.system import aligned_timers
from anchor.transport import TransportError

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from anchor.node.events import Events
    from anchor.raft import Member, Raft
    from anchor.transport import Identification, Transport


LOOK_SECONDS = 0.2
CALL_SECONDS = 1.0
PATIENCE_TIMEOUTS = 3.0  # election timeouts without a leader before the first check
PAUSE_SECONDS_MAX = 10.0
HOPS_MAX = 4  # rounds of following the members named in responses
REMOVED = (
    "this node was removed from its cluster and now responds with 410. Stop it; to add it back, "
    "start it with an empty --dir, or join it again"
)


@frozen
class Report:
    """The current configuration as reported by one node."""

    member_id: str
    incarnation: int
    configuration: Configuration
    index: int
    committed: bool


class Departure:
    """Checks whether this node was removed while it was down, and logs a removal once."""

    def __init__(  # noqa: PLR0913, PLR0917 - one argument per dependency
        self,
        raft: Raft,
        transport: Transport,
        itself: Member,
        cluster_id: Callable[[], str],
        election_timeout_seconds: float,
        events: Events,
        peers: Sequence[str] = (),
    ) -> None:
        self._raft = raft
        self._transport = transport
        self._itself = itself
        self._cluster_id = cluster_id
        self._events = events
        self._peers = peers  # the members' addresses may have changed while it was down
        self._patience_seconds = PATIENCE_TIMEOUTS * election_timeout_seconds

    def run(self) -> None:
        """Run the check for the lifetime of the node."""
        said = suspected = False
        pause_seconds = self._patience_seconds
        ask_at = time.monotonic() + pause_seconds
        while True:
            gevent.sleep(aligned_timers.until(LOOK_SECONDS))
            if self._raft.is_removed:
                if not said:
                    self._events.say("membership", REMOVED, logging.WARNING)
                said = True
            elif self._raft.leader_id is not None or not self._others():
                said = False
                pause_seconds = self._patience_seconds
                ask_at = time.monotonic() + pause_seconds
            elif self._itself.id not in self._raft.configuration.members and not suspected:
                suspected = True  # its log holds the removal, which may be uncommitted
                ask_at = time.monotonic()
            elif time.monotonic() >= ask_at:
                self._find_out()
                pause_seconds = min(2 * pause_seconds, max(PAUSE_SECONDS_MAX, pause_seconds))
                ask_at = time.monotonic() + pause_seconds

    def _others(self) -> set[str]:
        """Return the addresses of the other members and the peers; empty if no member is known."""
        known: set[str] = set()
        for configuration in (self._raft.committed_configuration, self._raft.configuration):
            known |= {member.address for member in configuration.members.values()}
        known.discard(self._itself.address)
        return known | set(self._peers) if known else known

    def _find_out(self) -> None:
        raft = self._raft
        before = (raft.term, raft.configuration_index)
        reports = self._ask()
        # The requests take seconds, during which this node may have been added again.
        unchanged = raft.leader_id is None and before == (raft.term, raft.configuration_index)
        if unchanged and proves_departure(self._itself, reports):
            self._raft.told_removed()
            says = ", ".join(sorted(report.member_id for report in reports))
            what = f"this node was removed while it was down, according to {says}"
            self._events.say("membership", what, logging.WARNING)

    def _ask(self) -> list[Report]:
        """Query all known members, and the members named in their responses."""
        asked: set[str] = {self._itself.address}
        reports: list[Report] = []
        known = self._others()
        for _ in range(HOPS_MAX):
            asking = [gevent.spawn(self._ask_one, address) for address in sorted(known - asked)]
            asked |= known
            gevent.joinall(asking)
            fresh = [greenlet.value for greenlet in asking if greenlet.value is not None]
            reports += fresh
            for report in fresh:
                known |= {member.address for member in report.configuration.members.values()}
            if known <= asked:
                break
        return reports

    def _ask_one(self, address: str) -> Report | None:
        try:
            found = self._transport.identify(address, CALL_SECONDS)
        except TransportError:
            return None
        return report_of(found, self._cluster_id())


def report_of(found: Identification, cluster_id: str) -> Report | None:
    """Convert a response; return None if it has no configuration of this cluster."""
    if found.cluster_id != cluster_id or not found.configuration:
        return None
    try:
        configuration = Configuration.decode(found.configuration)
    except ValueError:
        return None
    return Report(
        found.member_id,
        found.incarnation,
        configuration,
        found.configuration_index,
        found.configuration_committed,
    )


def proves_departure(itself: Member, reports: Sequence[Report]) -> bool:
    """Return whether the reports prove that the node was removed (see the module docstring)."""
    for witness in reports:
        configuration = witness.configuration
        agreeing = {
            report.member_id
            for report in reports
            if (report.index, report.configuration) == (witness.index, configuration)
            and configuration.has_disk(report.member_id, report.incarnation)
        }
        if (
            witness.committed
            and not configuration.has_disk(itself.id, itself.incarnation)
            and configuration.is_quorum(agreeing)
        ):
            return True
    return False
