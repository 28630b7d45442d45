"""Who did what, and who was refused: in the log, in ``/events`` and, counted, in ``/metrics``.

Each act of administration is said. Of refusals only the first of a kind is, and then each minute
how many there were: nobody can fill a disk with them. No token is ever in what is said, not even
one that somebody took for a name.
"""

from __future__ import annotations

import logging
import re
from collections import Counter
from typing import TYPE_CHECKING, NamedTuple

import gevent

from anchor.api.net.connections import place
from anchor.security.access_policy import current
from anchor.security.tokens import TOKEN_BEGINS

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.node.events import Events

GATHERED_SECONDS = 60.0
MOST_KINDS = 32
"""So many kinds of refusals are told apart in that time; the others are one."""
_SAID_MAX = 300  # characters of what was asked for
_UNSEEN = re.compile("[\x00-\x1f\x7f-\x9f\u2028\u2029]")
_TOKEN = re.compile(rf"{TOKEN_BEGINS}[\w-]+")


class _Kind(NamedTuple):
    """Refusals of one kind are said once."""

    who: str
    place: str
    reason: str


_OTHERS = "others"


class Audit:
    """Says it, for one node. Never switches greenlets."""

    def __init__(self, events: Events, later: Callable[..., object] = gevent.spawn_later) -> None:
        self._events = events
        self._later = later
        self._silent: dict[_Kind, int] = {}  # how many were not said
        self.refusals: Counter[str] = Counter()

    def did(self, what: str, outcome: object = "") -> None:
        """Say that who asks now has administered."""
        who, where = _who(), _where()
        message = f"{who} at {where}: {_shown(what)}{outcome and f': {outcome}'}"
        self._events.say("audit", message, user=who, place=where)

    def refused(self, reason: str, detail: str, who: str = "") -> None:
        """Note that somebody was refused, or who asks now; ``reason`` is the answer's code."""
        self.refusals[reason] += 1
        kind = _Kind(who or _who(), _where(), reason)
        if kind not in self._silent and len(self._silent) >= MOST_KINDS:
            kind = _Kind(_OTHERS, _OTHERS, reason)
        if kind in self._silent:
            self._silent[kind] += 1
            return
        if not self._silent:
            self._later(GATHERED_SECONDS, self._sum_up)
        self._silent[kind] = 0
        self._say(kind, _shown(detail))

    def _sum_up(self) -> None:
        """Say how many more there were; who goes on is told of again in a minute, not before."""
        self._silent, silent = {}, self._silent
        for kind, count in silent.items():
            if count:
                self._silent[kind] = 0
                self._say(kind, f"{count} more in the last minute", count)
        if self._silent:
            self._later(GATHERED_SECONDS, self._sum_up)

    def _say(self, kind: _Kind, detail: str, count: int = 1) -> None:
        who, where, reason = kind
        message = f"refused {who} at {where}: {reason}: {detail}"
        facts = {"user": who, "place": where, "reason": reason, "count": count}
        self._events.say("refusal", message, logging.WARNING, **facts)


def _who() -> str:
    caller = current.get()
    if caller.name and caller.rights is not None:
        return caller.name
    if caller.certified:
        return f"the unknown user {caller.certified}"
    return "an unknown token" if caller.hashed else "somebody without a token"


def _where() -> str:
    return place.get() or "an unknown address"


def _shown(text: str) -> str:
    """Give it without tokens, and on one line: nobody writes lines of his own by a key's name."""
    seen = _UNSEEN.sub(lambda found: f"\\x{ord(found[0]):02x}", text[: 2 * _SAID_MAX])
    return _TOKEN.sub(f"{TOKEN_BEGINS}…", seen)[:_SAID_MAX]
