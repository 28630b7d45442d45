"""The audit log: administrative actions and denied requests.

Entries go to the log and to ``/events``, and denials are counted in ``/metrics``. Every
administrative action is recorded. Only the first denial per user, address and reason is recorded,
followed by a count each minute, so that a client cannot fill the disk. Tokens are redacted, even
where a client sent one as a name.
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
"""Distinct denial groups per interval. Further denials are grouped as "others"."""
_SAID_MAX = 300  # of the description of a request
_UNSEEN = re.compile("[\x00-\x1f\x7f-\x9f\u2028\u2029]")
_TOKEN = re.compile(rf"{TOKEN_BEGINS}[\w-]+")


class _Kind(NamedTuple):
    """Denials with the same user, address and reason are logged once per interval."""

    who: str
    place: str
    reason: str


_OTHERS = "others"


class Audit:
    """Writes the audit log of one node. Never switches greenlets."""

    def __init__(self, events: Events, later: Callable[..., object] = gevent.spawn_later) -> None:
        self._events = events
        self._later = later
        self._silent: dict[_Kind, int] = {}  # denials not logged yet, by group
        self.refusals: Counter[str] = Counter()

    def did(self, what: str, outcome: object = "") -> None:
        """Record an administrative action of the current caller."""
        who, where = _who(), _where()
        message = f"{who} at {where}: {_shown(what)}{outcome and f': {outcome}'}"
        self._events.say("audit", message, user=who, place=where)

    def refused(self, reason: str, detail: str, who: str = "") -> None:
        """Record a denial with error code ``reason``, for ``user`` or else the current caller."""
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
        """Log the suppressed counts. A group that is still active stays suppressed for a minute."""
        self._silent, silent = {}, self._silent
        for kind, count in silent.items():
            if count:
                self._silent[kind] = 0
                self._say(kind, f"{count} more in the last minute", count)
        if self._silent:
            self._later(GATHERED_SECONDS, self._sum_up)

    def _say(self, kind: _Kind, detail: str, count: int = 1) -> None:
        who, where, reason = kind
        message = f"denied {who} at {where}: {reason}: {detail}"
        facts = {"user": who, "place": where, "reason": reason, "count": count}
        self._events.say("refusal", message, logging.WARNING, **facts)


def _who() -> str:
    caller = current.get()
    if caller.name and caller.rights is not None:
        return caller.name
    if caller.certified:
        return f"the unknown user {caller.certified}"
    return "an unknown token" if caller.hashed else "a client without a token"


def _where() -> str:
    return place.get() or "an unknown address"


def _shown(text: str) -> str:
    """Redact tokens and escape control characters, so that a key name cannot forge log lines."""
    seen = _UNSEEN.sub(lambda found: f"\\x{ord(found[0]):02x}", text[: 2 * _SAID_MAX])
    return _TOKEN.sub(f"{TOKEN_BEGINS}…", seen)[:_SAID_MAX]
