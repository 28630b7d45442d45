"""The context of the current request: its client, and greenlets that inherit the context."""

from __future__ import annotations

from contextvars import ContextVar, copy_context
from typing import TYPE_CHECKING, Protocol, TypeVar

import gevent

if TYPE_CHECKING:
    from collections.abc import Callable

_T = TypeVar("_T")


class Requester(Protocol):
    """The gRPC call or the HTTP connection that a request came from."""

    @property
    def connection_id(self) -> int:
        """A number that is the same for all requests of one connection."""

    def has_cancelled(self, *, others_wait: bool) -> bool:
        """Return whether the client gave up. An uncertain sign counts only if ``others_wait``."""


current_requester: ContextVar[Requester | None] = ContextVar("requester", default=None)

client_address: ContextVar[str] = ContextVar("client_address", default="")
"""The IP address of the client whose request is being served."""

current_message: ContextVar[str] = ContextVar("message", default="")
"""The message that the client has attached to this request, for the history."""


def spawn_with_context(function: Callable[..., _T], *arguments: object) -> gevent.Greenlet[..., _T]:
    """Spawn a greenlet with a copy of the context variables, such as the authenticated user.

    ``gevent.spawn`` starts with an empty context.
    """
    return gevent.spawn(copy_context().run, function, *arguments)
