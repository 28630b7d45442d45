"""Alarms that an etcd client has activated. Each stops writes on all members until it is disarmed.

They are stored as access records, which backups omit. A change of those records returns the pending
writes to their node (:mod:`anchor.replica.auth_revision`), so none is applied after an alarm.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from anchor.fsm import Compact, KeepAlive, SetAccess, decode_command, encode_put, takes_space
from anchor.replica.errors import CorruptAlarm, QuotaExceeded

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

NOSPACE, CORRUPT = "NOSPACE", "CORRUPT"
_PREFIX = b"~alarm/"
_ADVICE = "end it with `etcdctl alarm disarm`"

ERASURE_KEY = b"anchor-erase-5f0c9a7e41d3b286"
ERASURE_PUT = encode_put(ERASURE_KEY, b"")
"""The change that an erasure makes in an idle store, and undoes at once."""


class Alarm(NamedTuple):
    """An alarm. As in etcd, ``member_id`` is any number that the client chose."""

    kind: str
    member_id: int

    @property
    def record_name(self) -> bytes:
        return _PREFIX + f"{self.kind}/{self.member_id}".encode()


def alarms_in(records: Mapping[bytes, bytes]) -> list[Alarm]:
    """Return the alarms among the access records."""
    names = (name.decode().split("/") for name in records if name.startswith(_PREFIX))
    return sorted(Alarm(kind, int(member_id)) for _, kind, member_id in names)


def needs_quota(command: bytes) -> bool:
    """Return whether the quota applies to a command. A store that exceeds it can be erased."""
    return takes_space(command) and command != ERASURE_PUT


def alarm_rejection(alarms: Iterable[Alarm], encoded: bytes) -> QuotaExceeded | None:
    """Return the error with which the alarms reject a command, or None.

    ``NOSPACE`` rejects new values, and ``CORRUPT`` deletions, sessions and compactions too.
    """
    command = decode_command(encoded)
    if isinstance(command, SetAccess | KeepAlive) or command == Compact():
        return None
    if any(alarm.kind == CORRUPT for alarm in alarms):
        return CorruptAlarm(f"a client has activated the {CORRUPT} alarm; {_ADVICE}")
    if needs_quota(encoded):
        return QuotaExceeded(f"a client has activated the {NOSPACE} alarm; {_ADVICE}")
    return None
