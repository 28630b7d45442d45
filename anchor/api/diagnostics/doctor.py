"""``GET /doctor``: the findings of all checks. The status is 200 whatever they are."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.api.http.query import parse_query
from anchor.api.http.responses import bad_request, json_response, send

if TYPE_CHECKING:
    import falcon

    from anchor.api.store import Store


class DoctorResource:
    """The route ``/doctor``. With ``reports=true`` it adds what the checks were given."""

    def __init__(self, store: Store) -> None:
        self._store = store

    def on_get(self, req: falcon.Request, resp: falcon.Response) -> None:
        from anchor.node.diagnostics.doctor.examination import examine  # noqa: PLC0415 - rare

        query = parse_query(req.query_string.encode("latin-1"), ("reports",))
        reports = query.get("reports", b"false")
        if reports not in {b"true", b"false"}:
            raise bad_request("reports is neither true nor false")
        store = self._store
        document = examine(store.inspection, store.member_id, with_reports=reports == b"true")
        send(json_response(document), resp)
