"""Whether this node works, and is fit to serve: for load balancers, supervisors and people.

The status says it all, and a problem says why not. With ``?verbose`` there is a line for each thing
that was looked at, whatever the status.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from anchor.api.http.responses import Answer, Problem, json_answer, ok, send
from anchor.etcd.services.cluster import ETCD_VERSION
from anchor.node.monitoring.health import Check
from anchor.replica.errors import Removed, WrongCluster
from anchor.settings import NEWEST_PROTOCOL, OLDEST_PROTOCOL, VERSION

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    import falcon

_TEXT_LINES = b"Content-Type: text/plain; charset=utf-8\r\nCache-Control: no-store\r\n"

_JSON_LINES = b"Content-Type: application/json\r\nCache-Control: no-store\r\n"

_LASTING = {Removed.code, WrongCluster.code}  # until a person does something about it


def process_works() -> list[Check]:
    """The checks of ``/livez``: a process that answers is alive."""
    return [Check("process", True, "this process answers")]


class Health:
    """``/livez`` and ``/readyz``, each with what it looks at."""

    def __init__(self, look: Callable[[], Sequence[Check]]) -> None:
        self._look = look

    def on_get(self, req: falcon.Request, resp: falcon.Response) -> None:
        checks = self._look()
        failed = [check for check in checks if not check.passed]
        if req.get_param("verbose") is not None:
            body = "".join(map(_line, checks)).encode()
            send(Answer(503 if failed else 200, _TEXT_LINES, body), resp)
        elif failed:
            code = failed[0].code
            reasons = "; ".join(check.reason for check in failed)
            raise Problem(503, code, reasons, retryable=code not in _LASTING)
        else:
            send(ok(), resp)


def _line(check: Check) -> str:
    return f"[{'+' if check.passed else '-'}] {check.name}: {check.reason}\n"


class EtcdHealth:
    """``/health``: the same as ``/readyz``, as those who watch over etcd read it."""

    def __init__(self, look: Callable[[], Sequence[Check]]) -> None:
        self._look = look

    def on_get(self, _req: falcon.Request, resp: falcon.Response) -> None:
        reasons = [check.reason for check in self._look() if not check.passed]
        health = {"health": "false" if reasons else "true", "reason": "; ".join(reasons)}
        body = json.dumps(health, separators=(",", ":")).encode()  # probes look for "health":"true"
        send(Answer(503 if reasons else 200, _JSON_LINES, body), resp)


class Version:
    """``/version``: anchor's own, and that of the API that it has in common with etcd."""

    def on_get(self, _req: falcon.Request, resp: falcon.Response) -> None:
        version = {
            "version": VERSION,
            "oldest_protocol": OLDEST_PROTOCOL,
            "newest_protocol": NEWEST_PROTOCOL,
            "etcdserver": ETCD_VERSION,
            "etcdcluster": ETCD_VERSION,
        }
        send(json_answer(version), resp)
