"""Describes ``/status`` and ``/cluster``."""

from __future__ import annotations

from anchor.api.openapi.common import (
    content,
    operation,
    ref,
    response,
)

PATHS = {
    "/status": {
        "get": operation(
            "getStatus",
            "Read this node's status. Nodes can disagree; the one with the highest term is right.",
            {200: response("The node's own view.", content(ref("Status")))},
        )
    },
    "/cluster": {
        "get": operation(
            "getCluster",
            "Read the cluster's health and every member's status. It needs no leader.",
            {200: response("The cluster, whatever its health.", content(ref("Cluster")))},
        )
    },
}
