"""The routes for backups.

``GET /snapshot`` streams a full backup while it is being created.

The backup reflects the log entry named by ``X-Applied-Index``, at the consistency level given in
``X-Consistency``. By default it contains every write acknowledged before the request. Its length is
not known in advance, so the response is chunked. A truncated response lacks the final chunk, and
the file lacks its end marker (:mod:`anchor.backup.file_format`).

The node retains the backup's state while it is read. A client therefore gets
``Limits.send_timeout`` for each chunk, and only a few backups may run at once.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.api.http.responses import json_response, send
from anchor.api.kv.collection import request_consistency
from anchor.node.inspection import missing_members

if TYPE_CHECKING:
    import falcon

    from anchor.api.limits import Limits
    from anchor.node.store import Store


def download_backup(
    store: Store, limits: Limits, req: falcon.Request, resp: falcon.Response
) -> None:
    """Start a backup and stream it. For HEAD, send only the headers."""
    consistency = request_consistency(req)
    stream = store.reads.backup(consistency, limits.request_timeout)
    header = stream.header
    name = f"anchor-{header.cluster_id[:8]}-{header.last_included_index}.backup"
    resp.content_type = "application/octet-stream"
    resp.set_header("Cache-Control", "no-store")
    resp.set_header("Content-Disposition", f'attachment; filename="{name}"')
    resp.set_header("X-Consistency", consistency.value)
    resp.set_header("X-Applied-Index", str(header.last_included_index))
    resp.set_header("X-Raft-Leader", store.state.leader_id or "")
    resp.set_header("X-Raft-Term", str(store.state.term))
    resp.stream = stream
    if req.method == "HEAD":
        stream.close()
        resp.stream = iter(())  # no stream at all would send Content-Length: 0


def confirm_location(store: Store, _req: falcon.Request, resp: falcon.Response) -> None:
    """Have all members accept a location that has lost its earlier backups."""
    reports = store.admin.inspection.collect("confirm backup location")
    confirmed = [each.member_id for each in reports if (each.document or {}).get("confirmed")]
    send(json_response({"confirmed": confirmed, "missing": missing_members(reports)}), resp)
