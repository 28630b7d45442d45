"""Authorizes requests in a frontend, using the access records that the main process sent.

A frontend only grants access. A request that it would deny goes to the main process, which checks
that its records are current, denies the request and writes the audit log.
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
    """An authorizer that hands a request off instead of denying it."""

    def _settle(
        self, _allows: Callable[..., bool], wanted: str, *_asked: Span, what: str = ""
    ) -> NoReturn:
        raise Elsewhere(what or wanted)


def judged(front_store: FrontStore, timeout_seconds: float) -> JudgedStore:
    """Wrap the store of a frontend with authorization.

    Anonymous clients are left to the main process, which knows whether the cluster is permissive.
    """
    store = cast("Store", front_store)
    gate = Gate(store.access_records, Policy(), lambda _node_id: False)
    judge = FrontJudge(store, gate, timeout_seconds)
    return JudgedStore(store, judge, Registrar(store, gate, timeout_seconds, judge.audit))
