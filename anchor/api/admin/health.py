"""Liveness and readiness checks for load balancers, supervisors and operators.

The status code gives the result, and a problem body gives the reason for a failure. With
``?verbose`` the body has one line per check, whatever the result. As in etcd, ``?exclude=NAME``
skips a check and ``/readyz/NAME`` runs only that one. Both also take the names of etcd's checks.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from anchor.api.http.responses import (
    Problem,
    Response,
    json_response,
    not_found,
    ok,
    send,
)
from anchor.conventions.protocols import BASE_PROTOCOL, NEWEST_PROTOCOL
from anchor.etcd.services.cluster import ETCD_CLUSTER_VERSION, ETCD_VERSION
from anchor.etcd.services.health import health_failure
from anchor.node.monitoring.health import Check
from anchor.replica.errors import Removed, WrongCluster
from anchor.settings import VERSION

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    import falcon

    from anchor.api.limits import Limits
    from anchor.node.store import Store

_TEXT_HEADERS = b"Content-Type: text/plain; charset=utf-8\r\nCache-Control: no-store\r\n"

_JSON_HEADERS = b"Content-Type: application/json\r\nCache-Control: no-store\r\n"

_PERMANENT_CODES = {Removed.code, WrongCluster.code}  # these need an operator to intervene

# A node that finds corrupt data or cannot read it stops, so the first two pass while it responds.
_ETCD_CHECKS = {"data_corruption", "serializable_read", "linearizable_read", "non_learner"}


def liveness_checks() -> list[Check]:
    """Return the checks of ``/livez``: a process that responds is alive."""
    return [Check("process", True, "this process responds")]


def report_checks(
    run_checks: Callable[[], Sequence[Check]],
    req: falcon.Request,
    resp: falcon.Response,
    name: str = "",
) -> None:
    """Respond to ``/livez`` or ``/readyz``, depending on the checks that are given."""
    checks = run_checks()
    if name:
        checks = [check for check in checks if name in {check.name, check.etcd_name}]
        if not checks and name not in _ETCD_CHECKS:
            raise not_found("there is no such check; ?verbose lists them")
    checks = _without_excluded(checks, req)
    failed = [check for check in checks if not check.passed]
    if req.get_param("verbose") is not None:
        body = "".join(map(_format_check, checks)).encode()
        send(Response(503 if failed else 200, _TEXT_HEADERS, body), resp)
    elif failed:
        code = failed[0].code
        reasons = "; ".join(check.reason for check in failed)
        raise Problem(503, code, reasons, retryable=code not in _PERMANENT_CODES)
    elif warning := "; ".join(check.reason for check in checks if check.is_warning):
        header = b"X-Warning: %b\r\n" % warning.encode("unicode_escape")
        send(Response(200, _TEXT_HEADERS + header, b"OK"), resp)
    else:
        send(ok(), resp)


def _without_excluded(checks: Sequence[Check], req: falcon.Request) -> list[Check]:
    excluded = set(req.get_param_as_list("exclude") or ()) - {""}
    return [check for check in checks if excluded.isdisjoint((check.name, check.etcd_name))]


def _format_check(check: Check) -> str:
    return f"[{'+' if check.passed else '-'}] {check.name}: {check.reason}\n"


def etcd_health(store: Store, limits: Limits, req: falcon.Request, resp: falcon.Response) -> None:
    """Respond to ``/health``, with etcd's checks, parameters and format.

    Unless it is ``serializable``, it also runs the checks of ``/readyz``. A read alone would pass
    on a leader whose disk hangs.
    """
    serializable = req.get_param("serializable") == "true"
    reason = health_failure(
        store,
        limits.request_timeout,
        serializable=serializable,
        excluded=req.get_param_as_list("exclude") or (),
    )
    if not reason and not serializable:
        checks = _without_excluded(store.admin.health(), req)
        # The read has shown that the node has caught up, and etcd ignores dead peers.
        ignored = {"caught_up", "voters"}
        failed = [each for each in checks if not each.passed and each.name not in ignored]
        reason = "; ".join(check.reason for check in failed)
    health = {"health": "false" if reason else "true", "reason": reason}
    body = json.dumps(health, separators=(",", ":")).encode()  # probes look for "health":"true"
    send(Response(503 if reason else 200, _JSON_HEADERS, body), resp)


def get_version(_req: falcon.Request, resp: falcon.Response) -> None:
    """Return anchor's version, and the etcd API version that it is compatible with."""
    version = {
        "version": VERSION,
        "oldest_protocol": BASE_PROTOCOL,
        "newest_protocol": NEWEST_PROTOCOL,
        "etcdserver": ETCD_VERSION,
        "etcdcluster": ETCD_CLUSTER_VERSION,
        "storage": ETCD_CLUSTER_VERSION,
    }
    send(json_response(version), resp)


def get_status(store: Store, _req: falcon.Request, resp: falcon.Response) -> None:
    """Return this node's status."""
    send(json_response(store.admin.status()), resp)
