"""A network on loopback: an address for each node, and packets that can be dropped between any two.

Nodes listen on their own address (``--host``) and call from it (``own_address.c``), so a rule that
drops what goes from one address to another cuts one direction between two nodes and nothing else.
Each network has a table of the packet filter, and a range of addresses, to itself: 127.x.y.0/24.
"""

from __future__ import annotations

import os
import random
import re
import socket
from contextlib import contextmanager, suppress
from functools import cache
from typing import TYPE_CHECKING, Self

from tests.debian import NotFoundError
from tests.nftables import RulesRejectedError, nft

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    Link = tuple[str, str]  # from an address to another

TABLE = "anchor_test_"
RANGES = [f"127.{x}.{y}" for x in range(1, 255) for y in range(256)]


class Network:
    """A range of addresses. As a context: with rules of its own, gone at the end."""

    def __init__(self) -> None:
        self._lock, self._range = _lock_any_range()
        self._cuts: list[frozenset[Link]] = []
        self._table = _table(self._range)
        self._has_table = False

    def address(self, number: int) -> str:
        """Of the node with this number, from 1 on."""
        return f"{self._range}.{number}"

    def __enter__(self) -> Self:
        """Make the table, where that may be done, and remove those that others left behind."""
        if unavailable_reason() is None:
            _remove_abandoned()
            nft(f"""
                table ip {self._table}
                delete table ip {self._table}
                table ip {self._table} {{
                    set cuts {{ type ipv4_addr . ipv4_addr; }}
                    chain heard {{
                        type filter hook input priority 0;
                        ip saddr . ip daddr @cuts drop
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
        """Drop whatever goes from the first to the second address of each. Cuts add up."""
        assert self._has_table, unavailable_reason()
        cut = frozenset(links)
        self._cuts.append(cut)
        self._apply()
        try:
            yield
        finally:
            self._cuts.remove(cut)
            self._apply()

    def _apply(self) -> None:
        links = sorted(frozenset[tuple[str, str]]().union(*self._cuts))
        cuts = f"ip {self._table} cuts"
        command = f"flush set {cuts}\n"
        if links:
            command += f"add element {cuts} {{ {', '.join(f'{a} . {b}' for a, b in links)} }}\n"
        nft(command)


@cache
def unavailable_reason() -> str | None:
    """Why packets cannot be dropped here; None if they can.

    In CI it is an error to have no nftables: whoever cuts no links finds no fault in a network.
    """
    try:
        nft("list tables")
    except NotFoundError as error:
        if "CI" in os.environ:
            raise
        return str(error)
    except RulesRejectedError:
        return "may not change the packet filter here"
    return None


def _lock_any_range() -> tuple[socket.socket, str]:
    while True:
        name = random.SystemRandom().choice(RANGES)
        lock = _lock_range(name)
        if lock is not None:
            return lock, name


def _lock_range(name: str) -> socket.socket | None:
    """Take a range, until the socket is closed or this process has ended; None if it is taken."""
    lock = socket.socket(socket.AF_UNIX)
    try:
        lock.bind(f"\0anchor-test-{name}")  # an abstract name: no file that could stay behind
    except OSError:
        lock.close()
        return None
    return lock


def _remove_abandoned() -> None:
    """Remove the tables of those who were killed before they could."""
    for x, y in re.findall(rf"table ip {TABLE}127_(\d+)_(\d+)", nft("list tables")):
        name = f"127.{x}.{y}"
        lock = _lock_range(name)
        if lock is not None:
            with lock, suppress(RulesRejectedError):  # others may be about it too
                nft(f"delete table ip {_table(name)}")


def _table(name: str) -> str:
    return TABLE + name.replace(".", "_")
