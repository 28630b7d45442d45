"""Checks which members are reachable right now. A recent message does not prove that."""

from __future__ import annotations

from typing import TYPE_CHECKING

import gevent

from anchor.transport import TransportError

if TYPE_CHECKING:
    from collections.abc import Iterable

    from anchor.raft import Member
    from anchor.transport import Identification, Transport

RPC_TIMEOUT_SECONDS = 1.0


def probe_members(transport: Transport, members: Iterable[Member]) -> dict[str, Identification]:
    """Send ``Identify`` to all members concurrently; return matching responses by id.

    A response matches if it has the member's configured id and incarnation.
    """

    def probe(member: Member) -> Identification | None:
        try:
            identity = transport.identify(member.address, RPC_TIMEOUT_SECONDS)
        except TransportError:
            return None
        matches = identity.member_id == member.id and member.incarnation in {
            0,
            identity.incarnation,
        }
        return identity if matches else None

    calls = {member.id: gevent.spawn(probe, member) for member in members}
    gevent.joinall(list(calls.values()))
    return {i: call.value for i, call in calls.items() if call.value is not None}
