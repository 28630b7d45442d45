"""Checks which members are reachable right now. A recent message does not prove that."""

from __future__ import annotations

from typing import TYPE_CHECKING

import gevent

from anchor.transport import TransportError

if TYPE_CHECKING:
    from collections.abc import Iterable

    from anchor.raft import Member
    from anchor.transport import Identification, Transport

CALL_SECONDS = 1.0


def who_answers(transport: Transport, members: Iterable[Member]) -> dict[str, Identification]:
    """Send ``Identify`` to all members concurrently; return matching responses by id.

    A response matches if it has the member's configured id and incarnation.
    """

    def ask(member: Member) -> Identification | None:
        try:
            found = transport.identify(member.address, CALL_SECONDS)
        except TransportError:
            return None
        is_it = found.member_id == member.id and member.incarnation in {0, found.incarnation}
        return found if is_it else None

    asking = {member.id: gevent.spawn(ask, member) for member in members}
    gevent.joinall(list(asking.values()))
    return {i: call.value for i, call in asking.items() if call.value is not None}
