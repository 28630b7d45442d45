"""The child's side of :class:`anchor.system.child_process.Worker`. It does not load gevent.

Every message is one line of JSON. The first on stdin has the settings of the service. A request has
a ``method`` and its ``arguments``, and may be followed by ``content_bytes`` bytes, which become the
last argument. The child responds on stdout with any number of ``report`` messages, and then with a
``result`` or an ``error``.

The child exits when its stdin closes, even during a request, so it never outlives the node.
"""

from __future__ import annotations

import json
import os
import select
import signal
import sys
import threading
from contextlib import suppress
from functools import cache, partial
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable


def serve[Error: Exception](
    open_service: Callable[..., object],
    expected: type[Error] | tuple[type[Error], ...] = (),
    describe: Callable[[Error], dict[str, object]] = lambda error: {"reason": str(error)},
) -> None:
    """Call the methods of the service that ``open_service`` returns for the settings.

    An ``expected`` exception becomes an error with the fields from ``describe``, which must include
    a ``reason``. Any other exception ends the process.
    """
    threading.Thread(target=_exit_when_stdin_closes, daemon=True).start()
    stdin = sys.stdin.buffer
    service = cache(partial(open_service, *json.loads(stdin.readline())))
    while line := stdin.readline():
        request = json.loads(line)
        arguments = request["arguments"]
        if (size_bytes := request.get("content_bytes")) is not None:
            arguments.append(stdin.read(size_bytes))
            if len(arguments[-1]) < size_bytes:
                return
        try:
            _send(result=getattr(service(), request["method"])(*arguments))
        except expected as error:
            _send(error=describe(error))


def report(**fields: object) -> None:
    """Send a part of the response, or without fields only a sign of progress."""
    _send(report=fields)


def volunteer_for_oom_killer() -> None:
    """Make Linux's OOM killer prefer this process to the node."""
    with suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text("1000")


def _send(**message: object) -> None:
    sys.stdout.write(f"{json.dumps(message)}\n")
    sys.stdout.flush()


def _exit_when_stdin_closes() -> None:
    hang_up = select.poll()
    hang_up.register(sys.stdin, select.POLLHUP)
    hang_up.poll()
    if callable(signal.getsignal(signal.SIGTERM)):  # the service has something to clean up
        os.kill(os.getpid(), signal.SIGTERM)
    else:
        os._exit(0)
