"""The pods' DNS server.

Like CoreDNS in Kubernetes, it caches results for a few seconds, including NXDOMAIN, so a pod that
moves becomes resolvable with a delay.
"""

from __future__ import annotations

import time
from collections.abc import Callable

from dnslib import QTYPE, RCODE, RR, A, DNSRecord
from dnslib.server import BaseResolver, DNSHandler, DNSLogger, DNSServer

from tests.support.kubernetes.network import NODE_ADDRESS

DOMAIN = "cluster.local"
CACHE_SECONDS = 5


def resolv_conf(domain: str) -> str:
    """Return the ``resolv.conf`` for pods of a namespace."""
    search = f"{domain} {domain.partition('.')[2]} {domain.partition('.svc.')[2]}"
    return f"search {search}\nnameserver {NODE_ADDRESS}\noptions ndots:5\n"


class DnsServer(BaseResolver):  # type: ignore[misc]  # dnslib has no type hints
    """Serves the addresses that ``find`` returns for a name, or NXDOMAIN for None."""

    def __init__(self, find: Callable[[str], list[str] | None]) -> None:
        self._find = find
        self._cache: dict[str, tuple[float, list[str] | None]] = {}
        quiet = DNSLogger("-request,-reply,-truncated,-error")
        self._server = DNSServer(self, address=NODE_ADDRESS, port=53, logger=quiet)
        self._server.start_thread()

    def stop(self) -> None:
        """Stop serving, and close the socket."""
        self._server.stop()
        self._server.server.server_close()

    def resolve(self, request: DNSRecord, handler: DNSHandler) -> DNSRecord:  # noqa: ARG002
        """Respond to one query. Only IPv4 addresses exist."""
        reply = request.reply()
        found = self._look_up(str(request.q.qname).rstrip(".").lower())
        if found is None:
            reply.header.rcode = RCODE.NXDOMAIN
        elif request.q.qtype in {QTYPE.A, QTYPE.ANY}:
            for address in found:
                reply.add_answer(RR(request.q.qname, QTYPE.A, rdata=A(address), ttl=CACHE_SECONDS))
        return reply

    def _look_up(self, name: str) -> list[str] | None:
        expires_at, found = self._cache.get(name, (0.0, None))
        if time.monotonic() >= expires_at:
            found = self._find(name)
            self._cache[name] = time.monotonic() + CACHE_SECONDS, found
        return found
