"""``GET /cluster``: the status of every member, and the health that follows from them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.api.http.responses import json_response, send
from anchor.node.diagnostics.cluster import describe_cluster

if TYPE_CHECKING:
    import falcon

    from anchor.node.store import Store

_MIN_TIMEOUT_SECONDS = 1.0


def get_cluster(store: Store, _req: falcon.Request, resp: falcon.Response) -> None:
    """Describe the cluster. This needs no leader, and the status is 200 whatever the health."""
    timeout_seconds = max(_MIN_TIMEOUT_SECONDS, store.state.election_timeout_seconds)
    reports = store.admin.inspection.collect("status", timeout_seconds=timeout_seconds)
    send(json_response(describe_cluster(store.admin.membership.members(), reports)), resp)
