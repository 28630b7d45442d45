"""``GET /doctor``: the findings of all checks. The status is 200 whatever they are."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.api.http.query import parse_query
from anchor.api.http.responses import bad_request, json_response, send

if TYPE_CHECKING:
    import falcon

    from anchor.node.store import Store


def get_findings(store: Store, req: falcon.Request, resp: falcon.Response) -> None:
    """Run the checks. With ``reports=true``, also return what they were given."""
    from anchor.node.diagnostics.doctor.examination import examine  # noqa: PLC0415 - rare

    query = parse_query(req.query_string.encode("latin-1"), ("reports",))
    reports = query.get("reports", b"false")
    if reports not in {b"true", b"false"}:
        raise bad_request("reports is neither true nor false")
    document = examine(
        store.admin.inspection, store.state.member_id, with_reports=reports == b"true"
    )
    send(json_response(document), resp)
