"""Spawns greenlets that inherit the current request's context."""

from __future__ import annotations

from contextvars import copy_context
from typing import TYPE_CHECKING, TypeVar

import gevent

if TYPE_CHECKING:
    from collections.abc import Callable

_T = TypeVar("_T")


def spawn_with_context(function: Callable[..., _T], *arguments: object) -> gevent.Greenlet[..., _T]:
    """Spawn a greenlet with a copy of the context variables, such as the authenticated user.

    ``gevent.spawn`` starts with an empty context.
    """
    return gevent.spawn(copy_context().run, function, *arguments)
