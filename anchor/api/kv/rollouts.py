"""``GET /rollouts`` serves the state of rollouts, which the console shows."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.api.http.responses import bad_request, json_response, send
from anchor.api.http.target import parse_query
from anchor.api.http.wsgi import raw_query
from anchor.api.kv.collection import request_consistency
from anchor.event_loop.yielding import import_in_thread
from anchor.node.store import ensure_revisions

if TYPE_CHECKING:
    import falcon

    from anchor.api.limits import Limits
    from anchor.node.store import Store


def list_rollouts(store: Store, limits: Limits, req: falcon.Request, resp: falcon.Response) -> None:
    """Describe the rollouts that the caller may read; raises Problem or NodeError."""
    consistency, name = request_consistency(req), parse_query(raw_query(req), ("name",)).get("name")
    if name == b"":
        raise bad_request("the name is empty; omit it to list the rollouts below rollouts/")
    import_in_thread("anchor.diagnostics.rollout_reports")
    from anchor.diagnostics.rollout_reports import describe_rollouts  # noqa: PLC0415 - slow

    ensure_revisions(store, limits.request_timeout)
    _, readable = store.reads.readable_ranges((b"", None), consistency, limits.request_timeout)
    send(json_response(describe_rollouts(store, readable, name)), resp)
    resp.set_header("X-Consistency", consistency.value)
