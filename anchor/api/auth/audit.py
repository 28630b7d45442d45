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

from anchor.event_loop.request_trace import client_address
from anchor.security.access_policy import current_caller
from anchor.security.tokens import TOKEN_PREFIX

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.node.events import Events

SUMMARY_INTERVAL_SECONDS = 60.0
MAX_DENIAL_GROUPS = 32
"""Distinct denial groups per interval. Further denials are grouped as "others"."""
_MAX_DETAIL_CHARACTERS = 300  # of the description of a request
_CONTROL_CHARACTERS = re.compile("[\x00-\x1f\x7f-\x9f\u2028\u2029]")
_TOKEN = re.compile(rf"{TOKEN_PREFIX}[\w-]+")
# The credentials and the query of a URL, which a rejected location of a witness may have.
_URL_SECRETS = re.compile(r'(://)[^\s"]*@|(://[^\s"?]*\?)[^\s"]*')


class _DenialGroup(NamedTuple):
    """Denials with the same user, address and reason are logged once per interval."""

    user: str
    address: str
    reason: str
    is_routine: bool


_OTHERS = "others"


class AuditLog:
    """Writes the audit log of one node. Never switches greenlets."""

    def __init__(
        self, events: Events, call_later: Callable[..., object] = gevent.spawn_later
    ) -> None:
        self._events = events
        self._call_later = call_later
        self._suppressed: dict[_DenialGroup, int] = {}  # denials not logged yet, by group
        self.denials: Counter[str] = Counter()

    def record_action(self, action: str, outcome: object = "") -> None:
        """Record an administrative action of the current caller."""
        user, address = _describe_caller(), _describe_address()
        message = f"{user} at {address}: {_sanitize(action)}{outcome and f': {outcome}'}"
        self._events.emit("audit", message, user=user, place=address)

    def record_denial(
        self, reason: str, detail: str, user: str = "", *, is_routine: bool = False
    ) -> None:
        """Record a denial with error code ``reason``, for ``user`` or else the current caller.

        Correct clients cause routine denials. Those are grouped and limited separately, so that
        they never suppress the details of another denial.
        """
        self.denials[reason] += 1
        group = _DenialGroup(user or _describe_caller(), _describe_address(), reason, is_routine)
        groups = sum(each.is_routine == is_routine for each in self._suppressed)
        if group not in self._suppressed and groups >= MAX_DENIAL_GROUPS:
            group = _DenialGroup(_OTHERS, _OTHERS, reason, is_routine)
        if group in self._suppressed:
            self._suppressed[group] += 1
            return
        if not self._suppressed:
            self._call_later(SUMMARY_INTERVAL_SECONDS, self._log_summary)
        self._suppressed[group] = 0
        self._log_denial(group, _sanitize(detail))

    def _log_summary(self) -> None:
        """Log the suppressed counts. A group that is still active stays suppressed for a minute."""
        self._suppressed, suppressed = {}, self._suppressed
        for group, count in suppressed.items():
            if count:
                self._suppressed[group] = 0
                self._log_denial(group, f"{count} more in the last minute", count)
        if self._suppressed:
            self._call_later(SUMMARY_INTERVAL_SECONDS, self._log_summary)

    def _log_denial(self, group: _DenialGroup, detail: str, count: int = 1) -> None:
        user, address, reason, _ = group
        message = f"denied {user} at {address}: {reason}: {detail}"
        fields = {"user": user, "place": address, "reason": reason, "count": count}
        self._events.emit("refusal", message, logging.WARNING, **fields)


def _describe_caller() -> str:
    caller = current_caller.get()
    if caller.name and caller.permissions is not None:
        return caller.name
    if caller.cert_user:
        return f"the unknown user {caller.cert_user}"
    return "an unknown token" if caller.token_hash else "a client without a token"


def _describe_address() -> str:
    return client_address.get() or "an unknown address"


def _sanitize(text: str) -> str:
    """Redact tokens and escape control characters, so that a key name cannot forge log lines."""
    escaped = _CONTROL_CHARACTERS.sub(
        lambda match: f"\\x{ord(match[0]):02x}", text[: 2 * _MAX_DETAIL_CHARACTERS]
    )
    redacted = _URL_SECRETS.sub(r"\1\2…", escaped)
    return _TOKEN.sub(f"{TOKEN_PREFIX}…", redacted)[:_MAX_DETAIL_CHARACTERS]
