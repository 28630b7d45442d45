"""Reports the expiry of the node's certificate and failed TLS handshakes."""

from __future__ import annotations

import logging
import time
from typing import TYPE_CHECKING

import gevent

from anchor.conventions.text import counted
from anchor.conventions.warning_limiter import WarningLimiter
from anchor.node.monitoring.metrics import family

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.node.events import Events
    from anchor.node.monitoring.metrics import Family
    from anchor.security.credentials import Credentials

WARNING_DAYS = 30
_POLL_SECONDS = 60.0
_REPEAT_SECONDS = 86_400.0


class CertificateMonitor:
    """Adds to ``/status`` and ``/metrics``, and warns daily in the 30 days before expiry."""

    def __init__(self, credentials: Credentials, events: Events) -> None:
        self._credentials = credentials
        self._events = events
        self._warnings = WarningLimiter(_REPEAT_SECONDS)

    @property
    def days_left(self) -> float:
        """The field ``certificate_days_left`` of ``/status``."""
        return round(self._credentials.days_left, 1)

    def metrics(self) -> Iterator[Family]:
        """Yield the additional metrics of ``/metrics``."""
        yield family("tls_certificate_days_left", self._credentials.days_left)
        yield family("tls_handshake_failures_total", self._credentials.failed_handshakes)

    def run(self) -> None:
        """Poll forever."""
        while True:
            self.poll()
            gevent.sleep(_POLL_SECONDS)

    def poll(self) -> None:
        """Warn if the certificate expires soon and the last warning is a day old."""
        days = self._credentials.days_left
        if days > WARNING_DAYS or not self._warnings.allow(time.monotonic()):
            return
        expiring = self._credentials.current.first_to_expire
        left = counted(round(days), "day")
        if expiring.is_ca:
            expires = "has expired" if days <= 0 else f"expires in {left}"
            warning = (
                f"the CA certificate ({expiring.subject}) in {expiring.file} {expires}, and this "
                "node's certificate depends on it; replace the CA "
                "(anchor.pyz help reference-security)"
            )
            self._events.emit("node", warning, logging.WARNING)
            return
        expiry = "has expired, so it is rejected" if days <= 0 else f"expires in {left}"
        hint = (
            f"renew it (anchor.pyz secure renew DIR) or have your CA do so, and copy it to "
            f"{expiring.file}; no restart needed"
        )
        self._events.emit("node", f"this node's certificate {expiry}; {hint}", logging.WARNING)
