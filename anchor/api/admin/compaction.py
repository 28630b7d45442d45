"""``POST /compact``: discards the MVCC history before a revision."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.api.http.body import parse_object
from anchor.api.http.responses import (
    bad_request,
    json_response,
    send,
)
from anchor.api.http.revision_header import require_revisions
from anchor.api.http.wsgi import read_json_body, reject_query
from anchor.fsm import (
    Compact,
    encode_command,
)
from anchor.replica.errors import FutureRevision

if TYPE_CHECKING:
    import falcon

    from anchor.api.limits import Limits
    from anchor.node.store import Store


def compact(store: Store, limits: Limits, req: falcon.Request, resp: falcon.Response) -> None:
    """Compact on all members; raises Problem or NodeError."""
    reject_query(req)
    fields = parse_object(read_json_body(req, limits.max_json_bytes), {"revision": float})
    revision = fields.get("revision")
    if not isinstance(revision, int) or revision < 1:
        raise bad_request('the field "revision" is not a positive integer')
    timeout = limits.request_timeout
    require_revisions(store, timeout)
    if revision > store.state.revision:
        # This node may be behind. An empty compaction makes it catch up.
        store.write(encode_command(Compact()), None, timeout)
    if revision > store.state.revision:
        raise FutureRevision(f"the newest revision is {store.state.revision}")
    store.write(encode_command(Compact(revision)), None, timeout)
    send(json_response({"oldest_revision": store.state.compacted}), resp)
