"""The part ``admin`` of a store, limited to what the current caller may do and see."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from anchor.node.store import Admin
from anchor.security.permissions import intersect_ranges

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.api.auth.authorizer import Authorizer
    from anchor.api.auth.certificate_monitor import CertificateMonitor
    from anchor.documents.status import Status
    from anchor.node.consistency import Consistency
    from anchor.node.erasure import Erasure
    from anchor.node.monitoring.health import Check
    from anchor.node.monitoring.metrics import Family
    from anchor.node.reads.usage import Usage, UsageQuery


def authorized_admin(
    admin: Admin, authorizer: Authorizer, certificate: CertificateMonitor | None
) -> Admin:
    """Wrap the part in authorization, and add the certificate to its status and metrics."""

    def defragment() -> None:
        authorizer.check_admin()
        admin.defragment()

    def erase(*, revision: int = 0, log_index: int = 0) -> Erasure:
        authorizer.check_admin()
        return admin.erase(revision=revision, log_index=log_index)

    def health() -> Sequence[Check]:
        """Return the health checks. Reasons name members, so unknown callers do not get them."""
        checks = admin.health()
        if authorizer.permissions() is not None:
            return checks
        return [
            item._replace(
                reason=item.public_reason or ("ok" if item.passed else f"{item.name} is not ok")
            )
            for item in checks
        ]

    def measure_usage(query: UsageQuery, consistency: Consistency, timeout_seconds: float) -> Usage:
        """Measure only the keys that the caller may read, so that no total depends on another."""
        allowed = _narrowed(authorizer, query)
        while True:  # again if permissions have changed meanwhile
            usage = admin.measure_usage(allowed, consistency, timeout_seconds)
            used, allowed = allowed, _narrowed(authorizer, query)
            if used == allowed:
                return usage._replace(restricted=allowed.key_ranges != query.key_ranges)

    def metrics() -> Sequence[Family]:
        extra = () if certificate is None else certificate.metrics()
        return [*admin.metrics(), *extra]

    return Admin(
        defragment=defragment,
        erase=erase,
        health=health,
        measure_usage=measure_usage,
        # The requirement of a route or an etcd call authorizes these.
        status=partial(_status, admin, certificate),
        metrics=metrics,
        membership=admin.membership,
        change_witness=admin.change_witness,
        members_out_of_space=admin.members_out_of_space,
        activated_alarms=admin.activated_alarms,
        events=admin.events,
        inspection=admin.inspection,
        load_meter=admin.load_meter,
        limits=admin.limits,
        # No request reaches this.
        stop=admin.stop,
    )


def _status(admin: Admin, certificate: CertificateMonitor | None) -> Status:
    status = admin.status()
    if certificate is not None:
        status["certificate_days_left"] = certificate.days_left
    return status


def _narrowed(authorizer: Authorizer, query: UsageQuery) -> UsageQuery:
    while (permissions := authorizer.permissions()) is None:
        authorizer.check_authenticated()
    key_ranges = intersect_ranges(permissions.reads, query.key_ranges)
    return query._replace(key_ranges=key_ranges, with_storage=permissions.sees_state)
