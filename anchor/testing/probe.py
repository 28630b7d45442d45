"""Single requests to a node, without the client's retries, sessions and default credentials."""

from __future__ import annotations

import contextlib
import http.client
import json
import ssl
import time
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterator

REQUEST_SECONDS = 2.0
_MIN_POLL_SECONDS = 0.005
_MAX_POLL_SECONDS = 0.2


class Reply(NamedTuple):
    """A response. If there was none, ``status`` is 0 and ``text`` says why."""

    status: int
    text: str

    @property
    def fields(self) -> dict[str, Any]:
        """The body if it is a JSON object, and otherwise no fields."""
        with contextlib.suppress(ValueError):
            if isinstance(content := json.loads(self.text), dict):
                return content
        return {}


def request(url: str, method: str, path: str, content: object = None) -> Reply:
    """Send one request to the node at ``url``, with ``content`` as its JSON body."""
    scheme, _, address = url.partition("://")
    if scheme == "https":
        # Nothing secret is sent, and the certificate need not name the loopback address.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        connection: http.client.HTTPConnection = http.client.HTTPSConnection(
            address, timeout=REQUEST_SECONDS, context=context
        )
    else:
        connection = http.client.HTTPConnection(address, timeout=REQUEST_SECONDS)
    try:
        connection.request(method, path, None if content is None else json.dumps(content).encode())
        with connection.getresponse() as response:
            return Reply(response.status, response.read().decode(errors="replace"))
    except (OSError, http.client.HTTPException) as error:
        return Reply(0, f"no response from {address}: {error}")
    finally:
        connection.close()


def attempts(timeout: float | None) -> Iterator[None]:
    """Yield at once, and then at growing intervals until ``timeout`` seconds have passed."""
    started_at = time.monotonic()
    while True:
        yield
        elapsed = time.monotonic() - started_at
        if timeout is not None and elapsed >= timeout:
            return
        time.sleep(min(max(_MIN_POLL_SECONDS, elapsed / 50), _MAX_POLL_SECONDS))
