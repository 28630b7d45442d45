"""Names the author of a client's write, for the history.

The author is the authenticated user, or else the IP address of the client's connection. Nothing
else in a request has any influence on it. The author and the message travel beside the command,
so they are not part of the fingerprint that recognizes a retry, which may come from another
address.
"""

from __future__ import annotations

from functools import lru_cache

from anchor.event_loop.request_trace import client_address, current_message
from anchor.fsm import encode_author
from anchor.security.access_policy import current_caller


@lru_cache(maxsize=4096)  # at most 10 MiB, with the longest messages
def author_tag(author: str, message: str) -> bytes:
    """Return the ``author`` field of a request. A client's writes share one object."""
    return encode_author(author, message) if author or message else b""


def current_author() -> str:
    """Return the author of the request that this greenlet serves; "" for the node's own work."""
    return current_caller.get().name or client_address.get()


def current_author_tag() -> bytes:
    """Return the ``author`` field for a write of the request that this greenlet serves."""
    return author_tag(current_author(), current_message.get())
