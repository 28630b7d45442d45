"""A gevent stream server that survives running out of file descriptors."""

from __future__ import annotations

import errno
import logging
import time
from functools import cached_property
from typing import TYPE_CHECKING, Any

from gevent import get_hub
from gevent.server import StreamServer

from anchor.conventions.warning_limiter import WarningLimiter

if TYPE_CHECKING:
    from gevent.socket import socket

_log = logging.getLogger("anchor.connections")
_WARNING_INTERVAL_SECONDS = 10.0
_EXHAUSTED_ERRORS = {errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM}


class _ExhaustedError(Exception):
    """Makes gevent back off before the next accept, as any exception does."""


class Acceptor(StreamServer):
    """A ``StreamServer`` that tolerates running out of resources such as file descriptors.

    If accept fails for that reason, it logs a rate-limited warning instead of a traceback.
    """

    @cached_property
    def _warnings(self) -> WarningLimiter:
        return WarningLimiter(_WARNING_INTERVAL_SECONDS)

    def accept(self) -> tuple[socket, Any] | None:
        """Accept one connection, if there is one. Raises OSError."""
        return super().do_read()

    def do_read(self) -> tuple[socket, Any] | None:
        """Call ``accept``, and make gevent back off if resources have run out."""
        try:
            return self.accept()
        except OSError as error:
            if error.errno not in _EXHAUSTED_ERRORS:
                raise
            self._warn(error)
            hub = get_hub()
            if _ExhaustedError not in hub.NOT_ERROR:  # gevent prints no traceback for these
                hub.NOT_ERROR = (*hub.NOT_ERROR, _ExhaustedError)
            raise _ExhaustedError from None

    def _warn(self, error: OSError) -> None:
        if self._warnings.allow(time.monotonic()):
            _log.warning(
                "cannot accept connections: %s; raise the open file limit (ulimit -n, or "
                "LimitNOFILE in systemd)",
                error.strerror,
            )
