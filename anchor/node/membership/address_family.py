"""Detects a node that listens on 0.0.0.0 in a network that has only IPv6."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

import gevent

from anchor.conventions.addresses import is_ip_address, split_address
from anchor.node.membership.bootstrap_expect import resolve_peer
from anchor.system.listening import is_ipv6_only

if TYPE_CHECKING:
    from anchor.node.dependencies import NodeDependencies

POLL_SECONDS = 2.0
_REASON = "--host 0.0.0.0 accepts only IPv4, but the nodes have only IPv6 addresses; use --host ::"


class AddressFamilyCheck:
    """Only warns, because a proxy may translate between the families."""

    def __init__(self, deps: NodeDependencies) -> None:
        self._deps = deps
        self.reason = ""  # why no other machine can reach this node, if that is known

    def run(self) -> None:
        """Check until there is a leader, because the names may not resolve at first."""
        if self._deps.listen_host != "0.0.0.0":  # noqa: S104 - only compared
            return
        while not is_ipv6_only(self._resolve()):
            if self._deps.raft.leader_id:
                return
            gevent.sleep(POLL_SECONDS)
        self.reason = _REASON
        self._deps.events.emit("membership", _REASON, logging.WARNING)

    def _resolve(self) -> list[str]:
        names = self._deps.local_member.address, *self._deps.peers
        families = [family for name in names for family in resolve_peer(name)]
        hosts = [split_address(address)[0] for family in families for address in family]
        return list(filter(is_ip_address, hosts))
