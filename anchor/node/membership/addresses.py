"""Lets members find each other again after their addresses have changed.

Member addresses are stored in the log, but a host's address can change. All of them can change at
once, and then no leader exists to record it. So:

1. A node that starts at an address other than the one in its log announces it to the addresses in
   the log and to its ``--peers``.
2. The receiver connects to the announced address. If the member responds there with the right
   incarnation, the receiver uses that address from then on, overriding the configuration.
3. Members that have all moved can thus elect a leader. The leader records each new address in a
   separate configuration change. Another member forwards the leader's own announcement to it.

A moved member does not campaign until a peer has reached it (duty 10 of :mod:`anchor.raft`), so a
wrong ``--advertise`` affects only that node. A node that has long had no leader also announces its
address even if its own log agrees, because the peers' logs may be newer.

The client address is announced and recorded in the same way.

Copies of a directory
=====================

A copy of a data directory that runs alongside the original could vote twice. Both the starting node
and the receivers of its announcement therefore query the old address. If another process responds
there with the same incarnation, the moved node stops.
"""

from __future__ import annotations

import logging
import time
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

import gevent

from anchor.node.bootstrap.expect import addresses_of
from anchor.node.bootstrap.stale_directory import runs_twice
from anchor.node.membership.coordinator import answer_of
from anchor.raft import Role
from anchor.replica.errors import (
    CHANGE_IN_PROGRESS,
    ITSELF,
    NOT_A_MEMBER,
    RUNS_TWICE,
    UNREACHABLE,
    WRONG_NODE,
    MembershipError,
    NodeError,
    NoLeader,
    RequestTimeout,
)
from anchor.transport import JoinRequest, OrderRequest, TransportError, admin_requests

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.node.dependencies import Parts
    from anchor.node.membership.add import Admission
    from anchor.node.membership.coordinator import Changes
    from anchor.raft import Configuration, Member
    from anchor.transport import Identification

CALL_SECONDS = 5.0
DIAL_SECONDS = 1.0
PAUSE_SECONDS = (0.2, 10.0)
PATIENCE_TIMEOUTS = 3.0  # election timeouts without a leader before announcing anyway
WORRY_SECONDS = 3.0  # members that moved together need a moment to find each other

# Response codes meaning that the peer reached this node, even if the address is not committed yet.
_REACHED = {"", NoLeader.code, RequestTimeout.code, CHANGE_IN_PROGRESS}
_OLDER = "bad_request"  # from a version that does not support address changes


class Outcome(NamedTuple):
    """A peer's response to an announcement. ``reached`` means it could connect to this node."""

    reached: bool
    code: str = ""
    why: str = ""


class Whereabouts:
    """The actual addresses of members that are not at their configured address."""

    def __init__(self) -> None:
        self._found: dict[str, tuple[Member, str]] = {}  # by id: configured member, actual address

    def note(self, known: Member, address: str) -> None:
        """Record that the member was reached at this address."""
        self._found[known.id] = (known, address)

    def of(self, member: Member) -> Member:
        """Return the member with the address to dial.

        A later configuration change takes priority.
        """
        known, address = self._found.get(member.id, (member, member.address))
        is_same = (known.address, known.incarnation) == (member.address, member.incarnation)
        return replace(member, address=address) if is_same else member


class Addresses:
    """Announces this node's address, and handles the announcements of other members."""

    def __init__(
        self,
        parts: Parts,
        changes: Changes,
        admission: Admission,
        found: Callable[[], None],
        die: Callable[[str], None],
    ) -> None:
        """``on_override`` is called when a member was reached at a new address."""
        self.whereabouts = Whereabouts()
        self.reason = ""  # why no peer has reached this node yet, if none has
        self._parts = parts
        self._raft = parts.raft
        self._transport = parts.transport
        self._itself = parts.itself
        self._changes = changes
        self._admission = admission
        self._on_found = found
        self._die = die
        self._said: set[str] = set()

    # ----------------------------------------------------------------- sending announcements

    def run(self) -> None:
        """Announce the address until it is committed and a leader is known."""
        raft = self._raft
        if not raft.is_in(raft.configuration):
            return  # the join request carries the address
        raft.set_reachable(not self._needs_others)
        patience_seconds = PATIENCE_TIMEOUTS * self._parts.election_timeout_seconds
        began = time.monotonic()
        pause_seconds, most = PAUSE_SECONDS
        while not (self._is_written_down() and raft.leader_id) and not raft.is_removed:
            waited = time.monotonic() - began
            if not self._is_written_down() or waited > patience_seconds:
                self._tell(is_worried=waited > WORRY_SECONDS)
                pause_seconds = min(most, 1.5 * pause_seconds)
            gevent.sleep(pause_seconds)
        raft.set_reachable(True)
        self.reason = ""

    @property
    def _needs_others(self) -> bool:
        """Whether this node has moved and there are other voters that must find it."""
        configuration, itself = self._raft.configuration, self._itself
        known = configuration.members.get(itself.id)
        others = (configuration.voters | configuration.voters_outgoing) - {itself.id}
        return bool(others) and known is not None and known.address != itself.address

    def _is_written_down(self) -> bool:
        known = self._raft.committed_configuration.members.get(self._itself.id)
        return known is not None and _places(known) == _places(self._itself)

    def _tell(self, *, is_worried: bool) -> None:
        itself, raft = self._itself, self._raft
        move = admin_requests.Move(
            itself.id, itself.incarnation, itself.address, itself.http_address
        )
        if raft.role is Role.LEADER and not self._needs_others:
            with suppress(NodeError):  # the next round tries again
                self.told(move, time.monotonic() + CALL_SECONDS, forwarded=True)
            return
        telling = {each: gevent.spawn(self._tell_one, each, move) for each in self._addresses()}
        gevent.joinall(list(telling.values()))
        outcomes = {address: call.value for address, call in telling.items() if call.value}
        if twice := next((o.why for o in outcomes.values() if o.code == RUNS_TWICE), ""):
            self._die(twice)
        if any(outcome.reached for outcome in outcomes.values()) or self._is_heard():
            raft.set_reachable(True)
            self.reason = ""
        elif is_worried and self._needs_others:
            self.reason = self._why_not(outcomes)
            if self.reason not in self._said:
                self._said.add(self.reason)
                self._parts.events.say("membership", self.reason, logging.WARNING)

    def _is_heard(self) -> bool:
        """Return whether another node is the leader and reaches this node."""
        return self._raft.leader_id not in {None, self._itself.id}

    def _addresses(self) -> list[str]:
        members = self._raft.configuration.members.values()
        known = {
            self.whereabouts.of(each).address for each in members if each.id != self._itself.id
        }
        peers = {
            address
            for peer in self._parts.peers
            for family in addresses_of(peer)
            for address in family
        }
        return sorted((known | peers) - {self._itself.address, ""})

    def _tell_one(self, address: str, move: admin_requests.Move) -> Outcome | None:
        try:
            response = self._transport.order(address, OrderRequest(move), CALL_SECONDS)
        except TransportError:
            return None
        code = response.error_code
        if code == ITSELF:  # the peer is this node under another name
            return None
        return Outcome(code in _REACHED, code, response.error_detail)

    def _why_not(self, outcomes: dict[str, Outcome]) -> str:
        """Explain why no peer has reached this node."""
        itself = self._itself
        known = self._raft.configuration.members[itself.id].address
        begin = f"the cluster knows {itself.id} at {known}, not at {itself.address}, and "
        if not outcomes:
            return (
                f"{begin}no node responds at {', '.join(self._addresses())}: start this node with "
                "--peers set to the members' current addresses"
            )
        if any(outcome.code == _OLDER for outcome in outcomes.values()):
            return (
                f"{begin}the version running at {', '.join(outcomes)} cannot change addresses: "
                f"upgrade the other members first, or start this node at {known}"
            )
        address, outcome = next(iter(outcomes.items()))
        cure = ". Set --host and --advertise to an address that the other members can reach"
        cannot_dial = outcome.code in {UNREACHABLE, WRONG_NODE}
        return f"{begin}{address} reports: {outcome.why}{cure if cannot_dial else ''}"

    # ----------------------------------------------------------------- receiving announcements

    def told(self, move: admin_requests.Move, deadline: float, *, forwarded: bool) -> None:
        """Handle a member's new address; return once it is committed. Raises a NodeError."""
        raft = self._raft
        known = raft.configuration.members.get(move.member_id)
        if known is None or known.incarnation != move.incarnation:
            raise MembershipError(
                f"{move.member_id} is not a member, or has another data directory", NOT_A_MEMBER
            )
        if known.id != raft.id:
            self._find(known, move)
        elif not forwarded:
            raise MembershipError(f"{known.id} sent the request to itself", ITSELF)
        if raft.leader_id is None:
            raise NoLeader("there is no leader to record the new address")
        self._changes.through_leader(
            lambda: self._write_down(move, deadline),
            lambda leader, seconds: self._ask_leader(leader, move, seconds),
            deadline,
            forwarded=forwarded,
        )

    def _find(self, known: Member, move: admin_requests.Move) -> None:
        """Use the announced address, after checking that the member runs there and only there."""
        if self.whereabouts.of(known).address == move.address:
            return
        request = JoinRequest(known.id, move.address, move.http_address, move.incarnation)
        self._admission.dial(request)
        check_moved(self._transport.identify, known, move.address)
        self.whereabouts.note(known, move.address)
        self._on_found()

    def _ask_leader(self, leader: Member, move: admin_requests.Move, seconds: float) -> None:
        address = self.whereabouts.of(leader).address
        request = OrderRequest(move, forwarded=True)
        answer_of(leader, lambda: self._transport.order(address, request, seconds))

    def _write_down(self, move: admin_requests.Move, deadline: float) -> None:
        """As leader, commit the member's new address to the configuration."""
        self._changes.check_free()

        def is_there(configuration: Configuration) -> bool:
            member = configuration.members.get(move.member_id)
            if member is None or member.incarnation != move.incarnation:
                raise MembershipError(f"{move.member_id} was removed meanwhile", NOT_A_MEMBER)
            return _places(member) == (move.address, move.http_address)

        def moved(configuration: Configuration) -> Configuration:
            if is_there(configuration):
                return configuration
            member = replace(
                configuration.members[move.member_id],
                address=move.address,
                http_address=move.http_address,
            )
            return replace(configuration, members={**configuration.members, member.id: member})

        self._changes.change(moved, is_there, deadline)


def check_moved(
    identify: Callable[[str, float], Identification], known: Member, address: str
) -> None:
    """Raise MembershipError if the member is also running at its old address."""
    try:
        found = identify(known.address, DIAL_SECONDS)
    except TransportError:
        return
    is_its_disk = (found.member_id, found.incarnation) == (known.id, known.incarnation)
    if is_its_disk and found.address != address:  # otherwise one process has two addresses
        raise MembershipError(runs_twice(found, address), RUNS_TWICE)


def _places(member: Member) -> tuple[str, str]:
    return (member.address, member.http_address)
