"""Taking connections in, also when the process has no file left for one more."""

from __future__ import annotations

import errno
import logging
import time
from typing import TYPE_CHECKING, Any

from gevent import get_hub
from gevent.server import StreamServer

if TYPE_CHECKING:
    from gevent.socket import socket

_log = logging.getLogger("anchor.connections")
_QUIET_SECONDS = 10.0
_USED_UP = {errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM}


class _UsedUpError(Exception):
    """Has gevent wait a little before it tries again, as after any other exception."""


class Acceptor(StreamServer):
    """gevent's server, but for a traceback at each connection that cannot be taken in."""

    _said_at = -_QUIET_SECONDS

    def do_read(self) -> tuple[socket, Any]:
        """Accept one connection, if there is one."""
        try:
            return super().do_read()
        except OSError as error:
            if error.errno not in _USED_UP:
                raise
            self._say(error)
            hub = get_hub()
            if _UsedUpError not in hub.NOT_ERROR:  # what is raised there needs no traceback
                hub.NOT_ERROR = (*hub.NOT_ERROR, _UsedUpError)
            raise _UsedUpError from None

    def _say(self, error: OSError) -> None:
        now = time.monotonic()
        if now - self._said_at >= _QUIET_SECONDS:
            self._said_at = now
            _log.warning(
                "cannot take more connections for now: %s; allow more open files (ulimit -n, "
                "LimitNOFILE of systemd)",
                error.strerror,
            )
