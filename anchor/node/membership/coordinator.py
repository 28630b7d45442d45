"""Commits configuration changes one at a time, through the leader.

A change is complete only when a *committed* configuration contains it, because both a proposal and
an uncommitted configuration can be overwritten. A follower forwards the request to the leader, at
most one hop.
"""

from __future__ import annotations

import time
from contextlib import contextmanager
from typing import TYPE_CHECKING

import gevent

from anchor.conventions.effects import Effect
from anchor.raft import (
    ChangeInProgress,
    InvalidConfiguration,
    NotLeader,
    NotReady,
    Role,
    TransferInProgress,
)
from anchor.replica.errors import (
    CHANGE_IN_PROGRESS,
    ChangeTimeout,
    MembershipError,
    NodeError,
    NoLeader,
    Removed,
)
from anchor.transport import TransportError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence

    from anchor.node.dependencies import NodeDependencies
    from anchor.raft import Configuration, Member
    from anchor.transport import (
        AdminResponse,
        Identification,
        JoinResponse,
        RemoveResponse,
        Transport,
    )


RETRY_SECONDS = 0.02  # poll interval while a change is in progress


class ChangeCoordinator:
    """Makes a change as leader or forwards it to the leader, and waits until it is committed."""

    def __init__(
        self, deps: NodeDependencies, wake: Callable[[], None], check_cluster: Callable[[], None]
    ) -> None:
        """``wake`` makes the node send proposals now. ``check_cluster`` raises WrongCluster."""
        self.wake = wake
        self._check_cluster = check_cluster
        self._directory = deps.directory
        self.raft = deps.raft
        self.transport = deps.transport
        self.events = deps.events
        self._exclusive = ""  # describes the running change that excludes all others
        self._proposals = 0

    def through_leader[T](
        self,
        as_leader: Callable[[], T],
        forward: Callable[[Member, float], T],
        deadline: float,
        *,
        forwarded: bool,
    ) -> T:
        """Call ``as_leader`` if this node leads, or else ``forward``; retry until the deadline.

        ``forward`` receives the leader and the remaining seconds. A request that was already
        ``forwarded`` is not forwarded again: its sender looks up the leader. Raises a NodeError,
        whose effect is unknown if any attempt may have reached a leader's log.
        """
        proposals, is_in_doubt = self._proposals, False

        def forward_once(leader: Member, seconds: float) -> T:
            nonlocal is_in_doubt
            try:
                return forward(leader, seconds)
            except NoLeader:  # The leader may have proposed the change before it was lost.
                is_in_doubt = True
                raise

        try:
            return self._retry(as_leader, forward_once, deadline, forwarded=forwarded)
        except NodeError as error:
            if is_in_doubt or self._proposals != proposals:
                error.effect = Effect.UNKNOWN
            raise

    def _retry[T](
        self,
        as_leader: Callable[[], T],
        forward: Callable[[Member, float], T],
        deadline: float,
        *,
        forwarded: bool,
    ) -> T:
        raft = self.raft
        self._check_cluster()
        if not self._directory.identity.cluster_id:
            raise NoLeader(f"{raft.id} is not in a cluster yet")
        while True:
            if raft.is_removed:
                raise Removed("this node was removed from its cluster")
            leader_id = raft.leader_id
            leader = raft.configuration.members.get(leader_id or "")
            try:
                if raft.role is Role.LEADER:
                    return as_leader()
                if leader is not None and not forwarded:
                    return forward(leader, max(0.1, deadline - time.monotonic()))
            except NotLeader:
                pass  # leadership changed; retry with the new leader
            except NoLeader as error:
                self.pause(deadline, str(error), NoLeader)
            if forwarded and raft.role is not Role.LEADER:
                raise NoLeader(f"{raft.id} is not the leader (leader: {leader_id or 'unknown'})")
            if leader is None:
                self.pause(deadline, "no leader is known", NoLeader)

    def pause(self, deadline: float, message: str, error: type[NodeError] = ChangeTimeout) -> None:
        """Sleep before a retry, or raise ``error`` with the message if the deadline has passed."""
        if time.monotonic() >= deadline:
            raise error(message)
        self.wake()
        gevent.sleep(RETRY_SECONDS)

    @contextmanager
    def exclusively(self, description: str) -> Iterator[None]:
        """Block other changes within the context. Raises MembershipError if one already does."""
        self.check_not_busy()
        self._exclusive = description
        try:
            yield
        finally:
            self._exclusive = ""

    def check_not_busy(self) -> None:
        """Raise MembershipError while an exclusive change is in progress."""
        if self._exclusive:
            raise MembershipError(f"{self._exclusive} is in progress", CHANGE_IN_PROGRESS)

    def commit_change(
        self,
        change: Callable[[Configuration], Configuration],
        is_done: Callable[[Configuration], bool],
        deadline: float,
    ) -> None:
        """Propose ``change`` of the current configuration until a committed one is ``is_done``.

        Raises NotLeader, so that the caller can try the next leader, or a NodeError.
        """
        raft = self.raft
        while not is_done(raft.committed_configuration) or raft.committed_configuration.is_joint:
            try:
                target = change(raft.configuration)
                if target.encode() != raft.configuration.encode():  # == ignores the vacancies
                    raft.propose_configuration(target)
                    self._proposals += 1
                elif raft.role is not Role.LEADER:
                    raise NotLeader(raft.leader_id)
            except ChangeInProgress, NotReady, TransferInProgress:
                pass  # temporary; retry
            except InvalidConfiguration as error:
                raise MembershipError(str(error)) from None
            self.pause(deadline, "the membership change is not committed yet")


def call_leader(
    leader: Member, call: Callable[[], JoinResponse | RemoveResponse | AdminResponse]
) -> JoinResponse | RemoveResponse | AdminResponse:
    """Call the leader and return its response; an error response is raised as a NodeError."""
    try:
        response = call()
    except TransportError as error:
        raise NoLeader(
            f"the leader {leader.id} at {leader.address} did not respond: {error}"
        ) from None
    if response.error_code:
        raise _error_from_code(response.error_code, response.error_detail)
    return response


def _error_from_code(code: str, detail: str) -> NodeError:
    for kind in (NoLeader, ChangeTimeout, Removed):
        if code == kind.code:
            return NoLeader(detail) if kind is Removed else kind(detail)
    return MembershipError(detail, code)


if TYPE_CHECKING:
    Identify = Callable[[str, float], Identification]  # arguments: address, timeout in seconds

RPC_TIMEOUT_SECONDS = 1.0


def try_identify(
    identify: Identify, address: str, timeout_seconds: float = RPC_TIMEOUT_SECONDS
) -> Identification | None:
    """Send ``Identify`` to the address; return None if there is no response."""
    try:
        return identify(address, timeout_seconds)
    except TransportError:
        return None


def probe(identify: Identify, addresses: Iterable[str]) -> dict[str, Identification | None]:
    """Call ``try_identify`` for all addresses concurrently; return the results by address."""
    calls = {to: gevent.spawn(try_identify, identify, to) for to in addresses}
    gevent.joinall(list(calls.values()))
    return {address: call.value for address, call in calls.items()}


def probe_members(transport: Transport, members: Sequence[Member]) -> dict[str, Identification]:
    """Return, by id, the responses that have the member's configured id and incarnation.

    A recent message does not prove that a node is reachable now.
    """
    responses = probe(transport.identify, {member.address for member in members})
    return {
        member.id: response
        for member in members
        if (response := responses[member.address]) is not None
        and response.member_id == member.id
        and member.incarnation in {0, response.incarnation}
    }
