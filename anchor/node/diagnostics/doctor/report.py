"""What one member tells ``doctor`` about itself. The report has no values and no secrets."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any

from anchor.node.monitoring.timeout_advice import ADVISED_ROUND_TRIPS
from anchor.security.names import CA_KEY_FILE
from anchor.settings import NEWEST_PROTOCOL

if TYPE_CHECKING:
    from collections.abc import Mapping

    from anchor.node.diagnostics.doctor.disk_probe import DiskProbe
    from anchor.node.node import Node
    from anchor.security.credentials import Credentials
    from anchor.settings import Settings
    from anchor.transport import Transport

TOPIC = "doctor"

UNKNOWN_LAUNCH: Mapping[str, Any] = {
    "deployment": "process",
    "program": ["anchor.pyz"],
    "options": {},
    "settings": {},
}
"""How a node was started: see :mod:`anchor.cli.parse.launch`."""


class Reporter:
    """The function of the inspection topic."""

    def __init__(
        self,
        node: Node,
        transport: Transport,
        settings: Settings,
        credentials: Credentials | None,
        launch: Mapping[str, Any],
    ) -> None:
        self._node = node
        self._transport = transport
        self._settings = settings
        self._credentials = credentials
        self._launch = launch
        self._probe: DiskProbe | None = None

    def __call__(self, _parameters: object) -> dict[str, object]:
        node, settings = self._node, self._settings
        received_at = time.time()
        fsync_seconds = self._fsync_seconds()
        node.check_witness()
        configuration = node.raft.configuration
        status = node.status()
        del status["backup"]  # it can quote the output of --backup-then
        return {
            "status": status,
            "unready": {each.name: each.reason for each in node.health() if not each.passed},
            "voters": sorted(configuration.voters),
            "voters_outgoing": sorted(configuration.voters_outgoing),
            "is_flapping": node.stats.elections.is_flapping,
            "directory": str(settings.directory.absolute()),
            "fsync_seconds": fsync_seconds,
            "disk_stalls": node.replica.disk_stalls,
            "election_timeout_ms": settings.election_timeout_ms,
            "min_round_trip_seconds": self._round_trips(),
            "is_pinned": settings.stay_at_protocol < NEWEST_PROTOCOL,
            "host": settings.host,
            "is_permissive": settings.is_permissive,
            "certificate": self._certificate(),
            "backup": self._backup(),
            "is_witness_local": self._is_witness_local(),
            "launch": self._launch,
            "received_at": received_at,
            "responded_at": time.time(),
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
            if ADVISED_ROUND_TRIPS * seconds * 1000 > self._settings.election_timeout_ms:
                self._transport.start_rtt_burst(member_id)
        return estimates

    def _fsync_seconds(self) -> float | None:
        from anchor.node.diagnostics.doctor.disk_probe import DiskProbe  # noqa: PLC0415 - rare

        self._probe = self._probe or DiskProbe(self._settings.directory)
        return self._probe.median_seconds() if self._node.space.accepts_deletions else None

    def _is_witness_local(self) -> bool:
        witness = self._node.raft.configuration.witness
        if witness is None or not witness.location.startswith("/"):
            return False
        from anchor.node.diagnostics.doctor import local_disk  # noqa: PLC0415 - rare

        return local_disk.is_on_local_disk(witness.location)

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
        }
