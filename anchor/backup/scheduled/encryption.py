"""Decides for which recipients this node encrypts, so that a forgotten flag exposes no data.

A node with ``--backup-recipient`` uses those keys. A node without it asks the other members for
theirs, and encrypts for those of the first member that has any. They are public keys, so it can
keep its turn: no backup then depends on that member being up, being able to write, or sharing the
location. The node reports a failure of the step ``encryption`` until it gets the flag too.

The data directory records each member's keys, so they outlast that member's downtime and this
node's restarts. They are dropped when the member responds without keys, or is removed. A node never
passes on another member's keys, so encryption ends once no member has the flag.

The restore of an encrypted backup records keys under the node's own ID. They count like the flag,
until a member has the flag or the operator runs ``backup confirm``.
"""

from __future__ import annotations

import json
import logging
import math
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Protocol

import gevent

from anchor.backup.locations import age
from anchor.storage.directory import BACKUP_RECIPIENTS_FILE
from anchor.system.fsync import atomic_write

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from pathlib import Path

    from anchor.backup.scheduled.failures import BackupFailures
    from anchor.backup.scheduled.host import Host

TOPIC = "backup recipients"
POLL_SECONDS, FIRST_POLL_SECONDS = 5.0, 0.2
MAX_FIRST_POLLS = 15  # after a start, a member that has missed this many is taken to be down
DOCTOR_SECONDS = 60.0  # between requests to a member of 0.12.0, whose report probes its disk
DOCTOR_TIMEOUT_SECONDS = 10.0

_BORROWED = (
    "it uses the recipients of {member_id}. Give it the same flag, or remove the flag from all "
    "members to turn encryption off"
)
_RESTORED = (
    "it uses the key that decrypted the restored backup. Give it the flag, or run 'backup confirm' "
    "to turn encryption off"
)

type Recipients = tuple[str, ...]


class Report(Protocol):
    """See :class:`anchor.node.inspection.Report`."""

    @property
    def member_id(self) -> str: ...

    @property
    def document(self) -> dict[str, Any] | None: ...

    @property
    def error(self) -> str: ...


def record_recipients(directory: Path, by_member: Mapping[str, Recipients]) -> None:
    """Store the members' keys in a data directory. Blocking; raises OSError."""
    with atomic_write(directory / BACKUP_RECIPIENTS_FILE) as file:
        file.write(json.dumps(by_member).encode() + b"\n")


def _recorded_recipients(directory: Path) -> dict[str, Recipients]:
    try:
        by_member = json.loads((directory / BACKUP_RECIPIENTS_FILE).read_bytes())
        return {member_id: tuple(keys) for member_id, keys in by_member.items()}
    except AttributeError, OSError, TypeError, ValueError:
        return {}


class Encryption:
    """This node's recipients. Start ``run`` in its own greenlet."""

    def __init__(
        self,
        host: Host,
        failures: BackupFailures,
        collect: Callable[..., Sequence[Report]],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """``collect`` is :meth:`anchor.node.inspection.Inspection.collect`."""
        self._host = host
        self._failures = failures
        self._collect = collect
        self._clock = clock
        self._saved = _recorded_recipients(host.directory.path)
        self._by_member = {} if host.backups.recipients else {**self._saved}  # without empty ones
        self._responded_at: dict[str, float] = {}
        self._polls = 0
        self.recipients: Recipients = host.backups.recipients
        self.is_decided = bool(self.recipients)  # until it is, no data may be written

    @property
    def fingerprint(self) -> str:
        """Identifies the set of recipients; "" without encryption."""
        return age.fingerprint(self.recipients)

    def report(self) -> dict[str, object]:
        """Return the document of ``TOPIC``."""
        restored = self._by_member.get(self._host.raft.id, ())
        return {"recipients": self._host.backups.recipients or restored}

    def confirm(self) -> bool:
        """Drop the keys of a restored backup; return whether there were any."""
        was_restored = self._by_member.pop(self._host.raft.id, None) is not None
        if was_restored:
            self._choose(set())
            self._save()
        return was_restored

    def run(self) -> None:
        """Follow the other members' recipients. Returns at once if this node needs none."""
        options = self._host.backups
        self._save()
        while options.location is not None and not options.recipients:
            self.poll()
            gevent.sleep(POLL_SECONDS if self.is_decided else FIRST_POLL_SECONDS)

    def poll(self) -> None:
        """Ask the other members, and choose the recipients. Blocks this greenlet."""
        raft = self._host.raft
        if raft.id not in raft.configuration.members:  # a joining node may not know all of them
            return
        reports = self._collect(TOPIC)
        for report in reports:
            if report.member_id != raft.id and (keys := self._keys_in(report)) is not None:
                self._responded_at[report.member_id] = self._clock()
                self._by_member[report.member_id] = keys
        members = {report.member_id for report in reports}
        self._by_member = {i: keys for i, keys in self._by_member.items() if keys and i in members}
        if len(self._by_member) > 1:
            self._by_member.pop(raft.id, None)
        self._polls += 1
        self._choose({report.member_id for report in reports if report.error == "unreachable"})
        have_all_responded = members - {raft.id} <= self._responded_at.keys()
        if self.recipients or have_all_responded or self._polls >= MAX_FIRST_POLLS:
            self.is_decided = True
        self._save()

    def _keys_in(self, report: Report) -> Recipients | None:
        """Return a member's own keys, or None if there is no news of them."""
        if report.document is not None:
            return tuple(report.document["recipients"])
        # A member of 0.12.0 lacks the topic, but reports its flags to ``doctor``.
        age_seconds = self._clock() - self._responded_at.get(report.member_id, -math.inf)
        if report.error == "unsupported" and age_seconds >= DOCTOR_SECONDS:
            for each in self._collect("doctor", {}, DOCTOR_TIMEOUT_SECONDS, only=report.member_id):
                if each.document is not None:
                    flag = each.document["launch"]["settings"].get("backup-recipient")
                    return tuple(flag.split(",")) if flag else ()
        return None

    def _choose(self, unreachable: set[str]) -> None:
        """Prefer a member that is up, because one that is down may have missed a change of keys."""
        own_id = self._host.raft.id
        source = min(self._by_member, key=lambda i: (i in unreachable, i), default="")
        self.recipients = self._by_member.get(source, ())
        if source:
            reason = _RESTORED if source == own_id else _BORROWED.format(member_id=source)
            self._failures.record_failure("encryption", reason)
        elif self._failures.record_success("encryption"):
            message = "no member has --backup-recipient any more, so new backups are unencrypted"
            self._host.events.emit("snapshot", message, logging.WARNING)

    def _save(self) -> None:
        if self._by_member != self._saved:
            gevent.get_hub().threadpool.apply(self._write, ({**self._by_member},))

    def _write(self, by_member: dict[str, Recipients]) -> None:
        with suppress(OSError):  # the next poll tries again
            record_recipients(self._host.directory.path, by_member)
            self._saved = by_member
