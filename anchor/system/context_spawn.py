"""Greenlets that do something for whoever another one does it for."""

from __future__ import annotations

from contextvars import copy_context
from typing import TYPE_CHECKING, TypeVar

import gevent

if TYPE_CHECKING:
    from collections.abc import Callable

_T = TypeVar("_T")


def spawn_on_behalf(do: Callable[..., _T], *arguments: object) -> gevent.Greenlet[..., _T]:
    """Spawn a greenlet with the context variables of this one: who asks, above all.

    gevent's begin with none of them.
    """
    return gevent.spawn(copy_context().run, do, *arguments)
