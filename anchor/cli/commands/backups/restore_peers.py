"""Finds out whether the other nodes could form an empty cluster instead of joining a restored one.

Nodes with empty directories look for a cluster only at their ``--peers``. A host that was added
later is usually not among those, and its own list, which is a copy of theirs, shows that.
"""

from __future__ import annotations

import socket
from collections import Counter
from typing import TYPE_CHECKING, NamedTuple

from anchor.settings import is_wildcard, join_address, split_address

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.settings import Settings


class _Endpoint(NamedTuple):
    family: socket.AddressFamily
    ip: str
    port: int


def peers_bootstrap_alone(settings: Settings, peers: Sequence[str], bootstrap_expect: int) -> bool:
    """Return whether the peers are enough for a new cluster, and none of them is this node.

    Without ``bootstrap_expect``, one is enough. A name that does not resolve may be an alias of any
    address, so the result is then False. Blocking.
    """
    if not peers or settings.address in peers:
        return False
    try:
        others = {endpoint for peer in peers for endpoint in _resolve(peer)}
        own = _resolve(settings.address)
        if is_wildcard(settings.host):
            own |= {each for each in others if each.port == settings.port and _is_local(each)}
        else:
            own |= _resolve(join_address(settings.host, settings.port))
    except OSError, UnicodeError:
        return False
    # One name may stand for all nodes, and one node may have an address in each family.
    node_count = max(Counter(each.family for each in others).values())
    return node_count >= bootstrap_expect and not own & others


def _resolve(address: str) -> set[_Endpoint]:
    host, port = split_address(address)
    found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    return {_Endpoint(family, str(ip), port) for family, _, _, _, (ip, *_) in found}


def _is_local(endpoint: _Endpoint) -> bool:
    """Return whether one of this machine's interfaces has the address."""
    try:
        with socket.socket(endpoint.family) as probe:
            probe.bind((endpoint.ip, 0))
    except OSError:
        return False
    return True
