"""Checks which nodes are reachable right now. A recent message does not prove that."""

from __future__ import annotations

from typing import TYPE_CHECKING

import gevent

from anchor.transport import TransportError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from anchor.raft import Member
    from anchor.transport import Identification, Transport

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


def probe(transport: Transport, addresses: Iterable[str]) -> dict[str, Identification | None]:
    """Call ``try_identify`` for all addresses concurrently; return the results by address."""
    calls = {to: gevent.spawn(try_identify, transport.identify, to) for to in addresses}
    gevent.joinall(list(calls.values()))
    return {address: call.value for address, call in calls.items()}


def probe_members(transport: Transport, members: Sequence[Member]) -> dict[str, Identification]:
    """Return, by id, the responses that have the member's configured id and incarnation."""
    responses = probe(transport, {member.address for member in members})
    return {
        member.id: response
        for member in members
        if (response := responses[member.address]) is not None
        and response.member_id == member.id
        and member.incarnation in {0, response.incarnation}
    }
