"""``GET /doctor``: checks a cluster, and suggests a command for each problem.

Every member describes itself (``report.py``). The node that got the request collects the reports,
which needs no leader, and passes them to each check.

To add a check, write a pure function from a ``Cluster`` to a list of findings in ``checks/``, list
it in ``checks.CHECKS``, and describe it in the manual. Its commands come from ``deployments.py``,
which knows how each member was started.
"""

from __future__ import annotations

from time import monotonic
from typing import TYPE_CHECKING

import gevent

from anchor.diagnostics.checks import CHECKS
from anchor.diagnostics.findings import Cluster
from anchor.diagnostics.report import TOPIC
from anchor.diagnostics.short_history import hide_unreadable_key
from anchor.node.inspection import missing_members

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from anchor.diagnostics.findings import Finding
    from anchor.documents.diagnostics import Examination
    from anchor.node.inspection import Inspection

REPORT_TIMEOUT_SECONDS = 3.5
CONFIRMATION_SECONDS = 1.5  # the pause before a provisional problem is checked again


def examine(
    inspection: Inspection,
    node_id: str,
    may_read: Callable[[bytes], bool],
    searches: Mapping[str, object],
    *,
    with_reports: bool,
) -> Examination:
    """Return the findings as a JSON object. Blocks the greenlet, for 8.5 s at worst.

    The result names only keys for which ``may_read`` is true. ``searches`` has what was found in
    the caller's keys and in the issuers, by the name of the check.
    """
    began, seen = monotonic(), set[str]()
    while True:
        cluster = _collect(inspection, node_id, may_read, searches)
        findings = run_checks(cluster)
        provisional = {name for name, finding in findings if finding.is_provisional}
        is_out_of_time = seen and monotonic() - began > REPORT_TIMEOUT_SECONDS
        if provisional <= seen or is_out_of_time:
            break
        seen |= provisional
        gevent.sleep(CONFIRMATION_SECONDS)
    document: Examination = {
        "result": max(finding.result for _, finding in findings).to_json(),
        "node_id": node_id,
        "missing": missing_members(cluster.reports.values()),
        "findings": [finding.to_json(name) for name, finding in findings],
    }
    if with_reports:
        document["reports"] = cluster.documents
    return document


def run_checks(cluster: Cluster) -> list[tuple[str, Finding]]:
    """Return all findings, each with the name of its check."""
    return [(name, finding) for name, check in CHECKS.items() for finding in check(cluster)]


def _collect(
    inspection: Inspection,
    node_id: str,
    may_read: Callable[[bytes], bool],
    searches: Mapping[str, object],
) -> Cluster:
    cluster = Cluster(node_id, inspection.collect(TOPIC, None, REPORT_TIMEOUT_SECONDS))
    for document in cluster.documents.values():
        hide_unreadable_key(document["history"], may_read)
    cluster.local = {**cluster.local, **searches}
    return cluster
