"""Parses and formats hosts, ports and ``host:port``."""

from __future__ import annotations

import errno
import ipaddress
import re

HTTP_PORT_OFFSET = 1000
"""A node's default HTTP port is its peer port plus this."""

NO_ROUTE_ERRORS = frozenset({errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL, errno.ENETUNREACH})
"""This machine cannot use an address, as without IPv6. Another address's error says more."""

_HOST_NAME = re.compile(  # DNS labels have at most 63 characters
    r"(?=.{1,253}$)([A-Za-z0-9_]([A-Za-z0-9_-]{0,61}[A-Za-z0-9_])?(\.|$))+"
)


def join_address(host: str, port: int) -> str:
    """Return ``host:port``, with an IPv6 address in brackets (RFC 3986 §3.2.2)."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def split_address(address: str) -> tuple[str, int]:
    """Parse ``host:port`` or ``[IPv6]:port``. Raises ValueError with a message for the user."""
    _reject_url(address)
    if re.search(r":[0-9]+[ \t]+\S", address):
        raise ValueError("contains a space; separate addresses with commas")
    host, separator, port = address.rpartition(":")
    if not separator or host.count("[") != host.count("]"):
        raise ValueError("has no port; use HOST:PORT, such as localhost:7001")
    if ":" in host and not host.startswith("["):
        raise ValueError("an IPv6 address must be in brackets, such as [::1]:7001")
    return parse_host(host), parse_port(port)


def parse_host(text: str) -> str:
    """Validate a host name or IP address and strip IPv6 brackets. Raises ValueError."""
    _reject_url(text)
    if text.startswith("[") and text.endswith("]"):
        text = text[1:-1]
        if ":" not in text:
            raise ValueError("brackets are only for IPv6 addresses, such as [::1]")
    if not text:
        raise ValueError("the host is missing")
    if ":" in text or re.fullmatch(r"[0-9.]+", text):
        try:
            ipaddress.ip_address(text)
        except ValueError:
            raise ValueError(f"{text} is not an IP address") from None
    elif not _HOST_NAME.fullmatch(text):
        raise ValueError("is not a valid host name; use letters, digits, '-' and '.'")
    return text


def _reject_url(text: str) -> None:
    """Reject a URL explicitly, before its colon is mistaken for part of an IPv6 address."""
    if match := re.match(r"[A-Za-z]{1,10}://", text):
        raise ValueError(f"remove {match[0]}; use HOST:PORT, such as localhost:7001")


def parse_port(text: str) -> int:
    """Parse a TCP port. Raises ValueError."""
    if re.fullmatch(r"[0-9]{1,5}", text) and 1 <= int(text) <= 65535:
        return int(text)
    raise ValueError("a port must be a number from 1 to 65535")


def is_wildcard(host: str) -> bool:
    """Return whether ``host`` is 0.0.0.0 or ::, which can be listened on but not connected to."""
    try:
        return ipaddress.ip_address(host).is_unspecified
    except ValueError:
        return False


def is_ip_address(host: str) -> bool:
    """Return whether a host is an IP address rather than a name."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True
