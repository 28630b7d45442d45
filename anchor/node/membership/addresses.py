"""Members whose address has changed: how all find each other again.

The address of a member stands in the log, and a host may get another one; all of them, even, and
then nobody could tell anybody. So

1. who starts at another address than its log says of it tells all it can find: those at the
   addresses of the log, and at its ``--peers``;
2. who is told dials that address. If the member's own disk answers there, it speaks to it there
   from now on, whatever the configuration says;
3. so members that have all moved find each other, and elect a leader. That writes down where they
   are, one change of the configuration for each, itself included: it hears of that from another.

Until it was reached, a member leaves it to others to lead (duty 10 of :mod:`anchor.raft`): a wrong
``--advertise`` harms only who gives it. Who hears no leader for long tells the others too, although
its log agrees: theirs may be newer.

The address for clients stands there as well, and is told and written down the same way.

One disk, one place
===================

A copy of a directory that is started somewhere else, while the first one runs, could vote twice.
So who starts asks at its old address, and who is told of a new one asks at the old one, too. If the
same disk answers there as somebody else, the one that moved stops.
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
PATIENCE_TIMEOUTS = 3.0  # election timeouts without a leader, then it tells where it is anyway
WORRY_SECONDS = 3.0  # who has moved together with others need not worry anybody at once

# What is answered by who has reached the member, but could not have it written down yet.
_REACHED = {"", NoLeader.code, RequestTimeout.code, CHANGE_IN_PROGRESS}
_OLDER = "bad_request"  # from a version that knows no such order


class Outcome(NamedTuple):
    """What one address answered to being told: whether the node there has reached this one."""

    reached: bool
    code: str = ""
    why: str = ""


class Whereabouts:
    """Where members are that are not where the configuration says."""

    def __init__(self) -> None:
        self._found: dict[str, tuple[Member, str]] = {}  # as they were known then, and where

    def note(self, known: Member, address: str) -> None:
        """This member was reached there."""
        self._found[known.id] = (known, address)

    def of(self, member: Member) -> Member:
        """Give a member as it has to be dialled; what the configuration says later is newer."""
        known, address = self._found.get(member.id, (member, member.address))
        is_same = (known.address, known.incarnation) == (member.address, member.incarnation)
        return replace(member, address=address) if is_same else member


class Addresses:
    """Tells the others where this node is, and hears where they are."""

    def __init__(
        self,
        parts: Parts,
        changes: Changes,
        admission: Admission,
        found: Callable[[], None],
        die: Callable[[str], None],
    ) -> None:
        """``found`` is called when a member was found somewhere else."""
        self.whereabouts = Whereabouts()
        self.reason = ""  # why nobody has reached this node yet, if that is so
        self._parts = parts
        self._raft = parts.raft
        self._transport = parts.transport
        self._itself = parts.itself
        self._changes = changes
        self._admission = admission
        self._on_found = found
        self._die = die
        self._said: set[str] = set()

    # ----------------------------------------------------------------- telling the others

    def run(self) -> None:
        """Tell them until the configuration is right, and a leader has been heard."""
        raft = self._raft
        if not raft.is_in(raft.configuration):
            return  # it joins, and says then where it is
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
        """Whether others have a vote, and have to find it where it is."""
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
            with suppress(NodeError):  # the next time, then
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
        """Whether a leader reaches this node."""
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
        if code == ITSELF:  # one of its peers is this node, by another name
            return None
        return Outcome(code in _REACHED, code, response.error_detail)

    def _why_not(self, outcomes: dict[str, Outcome]) -> str:
        """Say in a line what is missing."""
        itself = self._itself
        known = self._raft.configuration.members[itself.id].address
        begin = f"its cluster knows {itself.id} at {known}, not at {itself.address}, and "
        if not outcomes:
            return (
                f"{begin}nobody answers at {', '.join(self._addresses())}: start this node with "
                "--peers, the addresses at which the others are now"
            )
        if any(outcome.code == _OLDER for outcome in outcomes.values()):
            return (
                f"{begin}a version that cannot change that answers at {', '.join(outcomes)}: bring "
                f"the others up to date first, or start this node at {known}"
            )
        address, outcome = next(iter(outcomes.items()))
        cure = ". Give --host and --advertise an address at which the others reach this node"
        cannot_dial = outcome.code in {UNREACHABLE, WRONG_NODE}
        return f"{begin}{address} says: {outcome.why}{cure if cannot_dial else ''}"

    # ----------------------------------------------------------------- being told

    def told(self, move: admin_requests.Move, deadline: float, *, forwarded: bool) -> None:
        """Take in another member's new address; returns once the configuration has it."""
        raft = self._raft
        known = raft.configuration.members.get(move.member_id)
        if known is None or known.incarnation != move.incarnation:
            raise MembershipError(
                f"{move.member_id} is no member here, or not on that disk", NOT_A_MEMBER
            )
        if known.id != raft.id:
            self._find(known, move)
        elif not forwarded:
            raise MembershipError(f"{known.id} asks itself", ITSELF)
        if raft.leader_id is None:
            raise NoLeader("no leader is known that could write it down")
        self._changes.through_leader(
            lambda: self._write_down(move, deadline),
            lambda leader, seconds: self._ask_leader(leader, move, seconds),
            deadline,
            forwarded=forwarded,
        )

    def _find(self, known: Member, move: admin_requests.Move) -> None:
        """Speak to the member where it says it is, if it is there, and nowhere else."""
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
        """As leader: put the new address of a member into the configuration."""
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
    """Raise MembershipError if the member runs where it was, too: one of them is a copy."""
    try:
        found = identify(known.address, DIAL_SECONDS)
    except TransportError:
        return
    is_its_disk = (found.member_id, found.incarnation) == (known.id, known.incarnation)
    if is_its_disk and found.address != address:  # else it is the same process, by another way
        raise MembershipError(runs_twice(found, address), RUNS_TWICE)


def _places(member: Member) -> tuple[str, str]:
    return (member.address, member.http_address)
