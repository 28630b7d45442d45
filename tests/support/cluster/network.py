"""A loopback network with one address per node, in which any link can be cut.

Nodes listen on their own address (``--host``) and connect from it (the ``own_address.c`` shim), so
one nftables rule cuts exactly one direction between two nodes. Each network has its own nftables
table and its own address range, 127.x.y.0/24.
"""

from __future__ import annotations

import os
import random
import re
import socket
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import cache
from typing import TYPE_CHECKING, Self

from tests.support.plugins.tiers import UNSUPPORTED
from tests.support.programs.debian import NotFoundError
from tests.support.programs.nftables import RulesRejectedError, nft

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    Link = tuple[str, str]  # source and destination address

TABLE = "anchor_test_"
HOLE_MTU_BYTES = 1400
RANGES = [f"127.{x}.{y}" for x in range(1, 255) for y in range(256)]


class Network:
    """An address range. As a context manager, it also owns an nftables table."""

    def __init__(self) -> None:
        self._lock, self._range = _lock_any_range()
        self._cuts: list[frozenset[Link]] = []
        self._table = _table(self._range)
        self._has_table = False

    def address(self, number: int) -> str:
        """Return the address of a node. Numbers start at 1."""
        return f"{self._range}.{number}"

    def __enter__(self) -> Self:
        """Create the table if that is permitted, and remove abandoned ones."""
        if unavailable_reason() is None:
            _remove_abandoned()
            nft(f"""
                table ip {self._table}
                delete table ip {self._table}
                table ip {self._table} {{
                    set cuts {{ type ipv4_addr . ipv4_addr; }}
                    set holes {{ type ipv4_addr . ipv4_addr; }}
                    set resets {{ type ipv4_addr . ipv4_addr; }}
                    chain inbound {{
                        type filter hook input priority 0;
                        ip saddr . ip daddr @resets tcp flags & rst == 0 reject with tcp reset
                        ip saddr . ip daddr @cuts drop
                        ip saddr . ip daddr @holes meta length > {HOLE_MTU_BYTES} drop
                    }}
                }}
                """)
            self._has_table = True
        return self

    def __exit__(self, *_: object) -> None:
        if self._has_table:
            nft(f"delete table ip {self._table}")
        self._lock.close()

    @contextmanager
    def cut(self, links: Iterable[Link]) -> Iterator[None]:
        """Drop all packets on these links within the block. Cuts can overlap."""
        assert self._has_table, unavailable_reason()
        cut = frozenset(links)
        self._cuts.append(cut)
        self._apply()
        try:
            yield
        finally:
            self._cuts.remove(cut)
            self._apply()

    def black_hole(self, links: Iterable[Link]) -> AbstractContextManager[None]:
        """Drop the large packets on these links within the block, as a wrong MTU does."""
        return self._fill_set("holes", links)

    def reject(self, links: Iterable[Link]) -> AbstractContextManager[None]:
        """Reset the connections on these links within the block, as some firewalls do."""
        return self._fill_set("resets", links)

    @contextmanager
    def _fill_set(self, name: str, links: Iterable[Link]) -> Iterator[None]:
        assert self._has_table, unavailable_reason()
        target = f"ip {self._table} {name}"
        nft(f"add element {target} {{ {', '.join(f'{a} . {b}' for a, b in links)} }}")
        try:
            yield
        finally:
            nft(f"flush set {target}")

    def _apply(self) -> None:
        links = sorted(frozenset[tuple[str, str]]().union(*self._cuts))
        cuts = f"ip {self._table} cuts"
        command = f"flush set {cuts}\n"
        if links:
            command += f"add element {cuts} {{ {', '.join(f'{a} . {b}' for a, b in links)} }}\n"
        nft(command)


@cache
def unavailable_reason() -> str | None:
    """Return why packets cannot be dropped on this system, or None if they can.

    In CI, missing nftables is an error, because network faults would silently go untested.
    """
    try:
        nft("list tables")
    except NotFoundError as error:
        if "CI" in os.environ:
            raise
        return str(error)
    except RulesRejectedError:
        return f"{UNSUPPORTED}no permission to change the packet filter"
    return None


def _lock_any_range() -> tuple[socket.socket, str]:
    while True:
        name = random.SystemRandom().choice(RANGES)
        lock = _lock_range(name)
        if lock is not None:
            return lock, name


def _lock_range(name: str) -> socket.socket | None:
    """Lock a range until the socket is closed. Return None if it is already locked."""
    lock = socket.socket(socket.AF_UNIX)
    try:
        lock.bind(f"\0anchor-test-{name}")  # an abstract socket leaves no file behind
    except OSError:
        lock.close()
        return None
    return lock


def _remove_abandoned() -> None:
    """Remove the tables of test processes that were killed before they cleaned up."""
    for x, y in re.findall(rf"table ip {TABLE}127_(\d+)_(\d+)", nft("list tables")):
        name = f"127.{x}.{y}"
        lock = _lock_range(name)
        if lock is not None:
            with lock, suppress(RulesRejectedError):  # another process may remove it concurrently
                nft(f"delete table ip {_table(name)}")


def _table(name: str) -> str:
    return TABLE + name.replace(".", "_")
