"""Handlers for the witness. Each change waits until it is committed."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.api.http.body import parse_object
from anchor.api.http.responses import bad_request, json_response, ok, send
from anchor.api.http.wsgi import read_json_body
from anchor.node.diagnostics.inspection import missing_members
from anchor.transport.admin_requests import WitnessAction

if TYPE_CHECKING:
    import falcon

    from anchor.api.limits import Limits
    from anchor.api.store import Store

REPORT_SECONDS = 3.5  # for a member's view, which includes a test write


class _Resource:
    def __init__(self, store: Store, limits: Limits) -> None:
        self._store = store
        self._limits = limits

    def _parse(self, req: falcon.Request, **types: type) -> dict[str, object]:
        return parse_object(read_json_body(req, self._limits.max_json_bytes) or b"{}", types)

    def _change(self, action: WitnessAction, location: str = "", force: object = None) -> None:
        seconds = self._limits.membership_timeout
        self._store.change_witness(action, location, force=bool(force), timeout_seconds=seconds)


class WitnessResource(_Resource):
    """The route ``/witness``."""

    def on_get(self, _req: falcon.Request, resp: falcon.Response) -> None:
        """Return every member's view, because one may reach the witness and another not."""
        reports = self._store.inspection.collect("status", {"check_witness": True}, REPORT_SECONDS)
        members = [
            {"id": report.member_id, "witness": report.document.get("witness")}
            for report in reports
            if report.document is not None
        ]
        own = self._store.status().get("witness")
        document = {"witness": own, "members": members, "missing": missing_members(reports)}
        send(json_response(document), resp)

    def on_put(self, req: falcon.Request, resp: falcon.Response) -> None:
        """Add or replace the witness."""
        from anchor.security.witness_location import parse_location  # noqa: PLC0415 - rarely needed

        fields = self._parse(req, location=str, force=bool)
        if "location" not in fields:
            raise bad_request('the field "location" is missing')
        try:
            location = parse_location(str(fields["location"]))
        except ValueError as error:
            raise bad_request(f'the field "location": {error}') from None
        self._change(WitnessAction.SET, location, fields.get("force"))
        send(ok(), resp)

    def on_delete(self, req: falcon.Request, resp: falcon.Response) -> None:
        """Remove the witness, if there is one."""
        self._parse(req)
        self._change(WitnessAction.REMOVE)
        send(ok(), resp)


class WitnessResetResource(_Resource):
    """``/witness/reset``: writes a new record at the current location."""

    def on_post(self, req: falcon.Request, resp: falcon.Response) -> None:
        self._change(WitnessAction.RESET, force=self._parse(req, force=bool).get("force"))
        send(ok(), resp)
