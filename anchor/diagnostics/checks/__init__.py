"""The checks. Each returns one finding per problem, or one that passes if it applies."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.diagnostics.checks import (
    availability,
    backups,
    clients,
    configuration,
    disks,
    history,
    internal_errors,
    issuers,
    jobs,
    rollouts,
    security,
    services,
    timing,
    witness,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from anchor.diagnostics.findings import Cluster, Finding

CHECKS: Mapping[str, Callable[[Cluster], list[Finding]]] = {
    "quorum": availability.check_quorum,
    "members": availability.check_members,
    "spare_members": availability.check_spare_members,
    "vacancies": availability.check_vacancies,
    "witness": witness.check_witness,
    "lag": availability.check_lag,
    "disk_latency": disks.check_latency,
    "disk_space": disks.check_space,
    "quota": disks.check_quota,
    "history": history.check_history,
    "revisions": history.check_revisions,
    "limits": clients.check_limits,
    "overload": clients.check_overload,
    "internal_errors": internal_errors.check_internal_errors,
    "round_trips": timing.check_round_trips,
    "far_leader": timing.check_far_leader,
    "clock_skew": timing.check_clocks,
    "settings": configuration.check_settings,
    "versions": configuration.check_versions,
    "tls": security.check_tls,
    "certificates": security.check_certificates,
    "tokens": security.check_tokens,
    "issuers": issuers.check_issuers,
    "backups": backups.check_backups,
    "archive": backups.check_archive,
    "restore": backups.check_restore,
    "rollouts": rollouts.check_rollouts,
    "services": services.check_services,
    "jobs": jobs.check_jobs,
}
"""The checks in the order of their findings. Scripts rely on the names."""
