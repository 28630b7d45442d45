"""Authorizes requests in a frontend, using the access records that the main process sent.

A frontend only grants access. A request that it would deny goes to the main process, which checks
that its records are current, denies the request and writes the audit log.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NoReturn, cast

from anchor.api.auth.authorized_store import AuthorizedStore
from anchor.api.auth.authorizer import Authorizer
from anchor.api.auth.user_admin import UserAdmin
from anchor.api.ipc.errors import NeedsMainProcess
from anchor.security.access_policy import AccessPolicy, Policy

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.api.frontend.remote_store import RemoteStore
    from anchor.api.store import Store
    from anchor.fsm import KeyRange


class FrontendAuthorizer(Authorizer):
    """An authorizer that hands a request off instead of denying it."""

    def _confirm_or_deny(
        self, _allows: Callable[..., bool], description: str, *_ranges: KeyRange, action: str = ""
    ) -> NoReturn:
        raise NeedsMainProcess(action or description)


def with_frontend_authorization(
    remote_store: RemoteStore, timeout_seconds: float
) -> AuthorizedStore:
    """Wrap the store of a frontend with authorization.

    Anonymous clients are left to the main process, which knows whether the cluster is permissive.
    """
    store = cast("Store", remote_store)
    access_policy = AccessPolicy(store.access_records, Policy(), lambda _node_id: False)
    authorizer = FrontendAuthorizer(store, access_policy, timeout_seconds)
    return AuthorizedStore(
        store, authorizer, UserAdmin(store, access_policy, timeout_seconds, authorizer.audit)
    )
