"""Judges callers in a front process, by the access records that the owner has told.

Who is known to be allowed is let through. Whoever would be refused asks the owner, which looks
whether its records are the newest, refuses, and keeps account of that.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NoReturn, cast

from anchor.api.auth.authorized_store import JudgedStore
from anchor.api.auth.authorizer import Judge
from anchor.api.auth.user_admin import Registrar
from anchor.api.frontend.remote_store import Elsewhere
from anchor.security.access_policy import Gate, Policy

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.api.frontend.remote_store import FrontStore
    from anchor.api.store import Store
    from anchor.fsm import Span


class FrontJudge(Judge):
    """A judge that refuses nobody itself."""

    def _settle(
        self, _allows: Callable[..., bool], wanted: str, *_asked: Span, what: str = ""
    ) -> NoReturn:
        raise Elsewhere(what or wanted)


def judged(front_store: FrontStore, timeout_seconds: float) -> JudgedStore:
    """Put a judge before the store of a front process.

    Who brings nothing is the owner's to judge: it knows whether the cluster is open to all.
    """
    store = cast("Store", front_store)
    gate = Gate(store.access_records, Policy(), lambda _node_id: False)
    judge = FrontJudge(store, gate, timeout_seconds)
    return JudgedStore(store, judge, Registrar(store, gate, timeout_seconds, judge.audit))
