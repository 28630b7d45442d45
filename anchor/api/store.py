"""The store that the handlers get: that of the node, wrapped in authorization.

An authorizing store sits between all handlers and the node, so no handler can bypass it.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from anchor.api.auth.audited_reads import AuditedWatches, ReadAuditor
from anchor.api.auth.authorized_admin import authorized_admin
from anchor.api.auth.authorized_reads import AuthorizedReads
from anchor.api.auth.authorized_requests import AuthorizedRequests
from anchor.api.auth.authorized_watches import AuthorizedWatches
from anchor.api.auth.authorizer import Authorizer
from anchor.api.auth.issuer_keys import IssuerKeys
from anchor.api.auth.ownership import SessionOwnership
from anchor.api.auth.usage_report import TOPIC, UsageReporter
from anchor.api.auth.user_admin import UserAdmin
from anchor.node.store import Store
from anchor.security.access_policy import AccessPolicy
from anchor.security.permissions import NO_PERMISSIONS

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.api.auth.certificate_monitor import CertificateMonitor
    from anchor.node.requests.request import SubmitAs
    from anchor.security.access_policy import Policy
    from anchor.security.permissions import Permissions


@dataclass(eq=False)
class ApiStore(Store):
    """A store with the components of authorization that wrap it."""

    authorizer: Authorizer
    user_admin: UserAdmin
    issuer_keys: IssuerKeys
    submit_as: SubmitAs
    unrestricted: Store  # for work that callers share, and of which each gets only its part


def with_authorization(
    store: Store,
    policy: Policy,
    timeout_seconds: float,
    certificate: CertificateMonitor | None = None,
    audited_prefixes: Sequence[bytes] = (),
) -> ApiStore:
    """Wrap a store in authorization, and add the certificate to its status and metrics.

    Reads below ``audited_prefixes`` are recorded in the audit log.
    """
    access = AccessPolicy(store.state.access_records, policy)
    authorizer = Authorizer(store, access, timeout_seconds)
    store.admin.events.audit_joins_with(authorizer.audit_join)
    ownership = SessionOwnership(store, authorizer)
    auditor = ReadAuditor(store, authorizer, audited_prefixes) if audited_prefixes else None
    source = auditor.store if auditor else store
    watches = (
        AuditedWatches(store, authorizer, auditor)
        if auditor
        else AuthorizedWatches(store, authorizer)
    )
    requests = AuthorizedRequests(source, authorizer, ownership)
    admin = authorized_admin(store.admin, authorizer, certificate)
    store.admin.inspection.register("status", lambda _parameters: admin.status())
    store.admin.inspection.register(TOPIC, UsageReporter(store, access).report)
    user_admin = UserAdmin(store, access, timeout_seconds, authorizer.audit)
    if policy.is_secure:
        store.admin.membership.removed_nodes.change_records = user_admin.change_as_node
    issuer_keys = IssuerKeys(store, user_admin, authorizer.audit)
    return ApiStore(
        submit=requests.submit,
        reads=AuthorizedReads(source.reads, authorizer, ownership),
        watches=watches,
        admin=admin,
        state=store.state,
        authorizer=authorizer,
        user_admin=user_admin,
        issuer_keys=issuer_keys,
        submit_as=auditor.with_caller(requests.submit_as) if auditor else requests.submit_as,
        unrestricted=store,
    )


def caller_permissions(store: ApiStore) -> Permissions:
    """Return the current caller's permissions according to local state."""
    return store.authorizer.permissions() or NO_PERMISSIONS
