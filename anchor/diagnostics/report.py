"""What one member tells ``doctor`` about itself. The report has no values and no secrets."""

from __future__ import annotations

import time
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import gevent

from anchor.conventions.protocols import NEWEST_PROTOCOL
from anchor.diagnostics.disk_probe import DiskProbe
from anchor.event_loop import internal_errors
from anchor.event_loop.yielding import Yielder
from anchor.node.monitoring.timeout_advice import ADVISED_ROUND_TRIPS
from anchor.raft import LogError
from anchor.security.names import CA_KEY_FILE
from anchor.security.token_review import describe_token, expiring_tokens, untrusted_tokens
from anchor.security.users import AUTH_ENABLED, Accounts
from anchor.system.mounts import is_on_local_disk

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from anchor.node.node import Node
    from anchor.security.credentials import Credentials
    from anchor.settings import Settings
    from anchor.transport import Transport

TOPIC = "doctor"
MAX_REPORTED_TOKENS = 20  # of each kind


class Reporter:
    """The function of the inspection topic."""

    def __init__(  # noqa: PLR0913, PLR0917 - the sources of the report
        self,
        node: Node,
        transport: Transport,
        settings: Settings,
        credentials: Credentials | None,
        launch: Mapping[str, Any],
        history: Callable[[], Mapping[str, object]],
    ) -> None:
        self._history = history
        self._node = node
        self._transport = transport
        self._settings = settings
        self._credentials = credentials
        self._launch = launch
        self._probe: DiskProbe | None = None
        self._accounts = Accounts()  # as of the last report

    def __call__(self, _parameters: object) -> dict[str, object]:
        node, settings = self._node, self._settings
        received_at = time.time()
        witness_check = gevent.spawn(node.check_witness)
        fsync_seconds = self._fsync_seconds()
        witness_check.join()
        configuration = node.raft.configuration
        status, errors = dict(node.status()), internal_errors.error_log.recent()
        del status["backup"]  # it can quote the output of --backup-then
        return {
            "status": status,
            "unready": {each.name: each.reason for each in node.health() if not each.passed},
            "voters": sorted(configuration.voters),
            "voters_outgoing": sorted(configuration.voters_outgoing),
            "vacancies": list(configuration.vacancies),
            "log": self._log_positions(),
            "is_flapping": node.stats.elections.is_flapping,
            "directory": str(settings.directory.absolute()),
            "fsync_seconds": fsync_seconds,
            "disk_stalls": node.replica.disk_stalls,
            "election_timeout_ms": settings.election_timeout_ms,
            "min_round_trip_seconds": self._round_trips(),
            "far_seconds": node.wan_pipelining.far_seconds,
            "is_pinned": settings.stay_at_protocol < NEWEST_PROTOCOL,
            "newest_protocol": NEWEST_PROTOCOL,
            "host": settings.host,
            "is_permissive": settings.is_permissive,
            "is_auth_enabled": AUTH_ENABLED in node.state.access_records.access(),
            "alarms": sorted({alarm.kind for alarm in node.space.alarms}),
            **self._history(),
            "limits": [use._asdict() for use in node.limits.uses()],
            "overload": (overload := node.limits.overload()) and overload._asdict(),
            "internal_errors": errors and errors._asdict(),
            "rounding_client": node.limits.rounding_client(),
            "certificate": self._certificate(),
            "tokens": self._tokens(),
            "backup": self._backup(),
            "is_witness_local": self._is_witness_local(),
            "launch": self._launch,
            "received_at": received_at,
            "responded_at": time.time(),
        }

    def _log_positions(self) -> dict[str, tuple[int, int]]:
        """Return the index and term of the last committed entry and of the configuration."""
        raft, positions = self._node.raft, {}
        indexes = {"committed": raft.commit_index, "configuration": raft.configuration_index}
        for name, index in indexes.items():
            with suppress(LogError):  # it was compacted
                positions[name] = index, raft.log.term(index)
        return positions

    def _tokens(self) -> dict[str, object] | None:
        """Return the tokens that need attention, or None if this node ignores tokens."""
        records, now = self._node.state.access_records, time.time()
        accounts = self._accounts = self._accounts.updated(
            records.access_version, records.access(), Yielder().maybe_yield
        )
        if self._credentials is None and not accounts.is_auth_enabled:
            return None

        def describe(hashes: list[bytes]) -> dict[str, object]:
            first = {each: accounts.tokens[each] for each in hashes[:MAX_REPORTED_TOKENS]}
            tokens = [
                {"user": each.user, **describe_token(key, each)} for key, each in first.items()
            ]
            return {"count": len(hashes), "first": tokens}

        return {
            "untrusted": describe(untrusted_tokens(accounts, now)),
            "expiring": describe(expiring_tokens(accounts, now)),
        }

    def _round_trips(self) -> dict[str, float]:
        """Return the estimates. One that looks too long is measured again for the next report.

        Its samples may all be from a moment when a process was busy, such as the start.
        """
        estimates = {
            member_id: seconds
            for member_id in self._node.raft.configuration.members
            if (seconds := self._transport.min_rtt_seconds(member_id))
        }
        for member_id, seconds in estimates.items():
            is_too_long = ADVISED_ROUND_TRIPS * seconds * 1000 > self._settings.election_timeout_ms
            if is_too_long or seconds >= self._node.wan_pipelining.far_seconds:
                self._transport.start_rtt_burst(member_id)
        return estimates

    def _fsync_seconds(self) -> float | None:

        self._probe = self._probe or DiskProbe(self._settings.directory)
        return self._probe.median_seconds() if self._node.space.accepts_deletions else None

    def _is_witness_local(self) -> bool:
        witness = self._node.raft.configuration.witness
        if witness is None or not witness.location.startswith("/"):
            return False
        return is_on_local_disk(witness.location)

    def _certificate(self) -> dict[str, object] | None:
        if self._credentials is None:
            return None
        expiring = self._credentials.current.first_to_expire
        file = expiring.file.absolute()
        issuer = file.parent.parent  # where ``secure new`` puts the CA
        try:
            has_ca_key = (issuer / CA_KEY_FILE).exists()
        except OSError:
            has_ca_key = False
        return {
            "days_left": self._credentials.days_left,
            "is_ca": expiring.is_ca,
            "file": str(file),
            "ca_directory": str(issuer) if has_ca_key else None,
        }

    def _backup(self) -> dict[str, object] | None:
        scheduler = self._node.backup_scheduler
        if scheduler.options.location is None:
            return None
        newest, failures = scheduler.newest, dict(scheduler.failures.current)
        if "command" in failures:  # its output may hold credentials
            failures["command"] = "the --backup-then command fails; the node's log has its output"
        return {
            "interval_seconds": scheduler.options.interval_seconds,
            "age_seconds": None if newest is None else time.time() - newest.started_at,
            "failures": failures,
            "directory_errno": scheduler.directory_errno,
            "newest": None if newest is None else newest.name,
            "recipients": scheduler.encryption.fingerprint,
            "keys": str(scheduler.keys),
            "choice_problem": scheduler.choice_check.problem,
        }
