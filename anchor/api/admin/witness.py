"""Handlers for the witness. Each change waits until it is committed."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.api.http.body import parse_object
from anchor.api.http.responses import bad_request, json_response, ok, send
from anchor.api.http.wsgi import read_json_body
from anchor.node.inspection import documents_of, missing_members
from anchor.transport.requests import WitnessAction

if TYPE_CHECKING:
    import falcon

    from anchor.api.limits import Limits
    from anchor.documents.status import Status, WitnessViews
    from anchor.node.store import Store

CHECK_SECONDS = 3.5  # for each member's test write


def get_witness(store: Store, _req: falcon.Request, resp: falcon.Response) -> None:
    """Return every member's view, because one may reach the witness and another not."""
    store.admin.inspection.collect("check witness", None, CHECK_SECONDS)
    reports = store.admin.inspection.collect("status")
    statuses: dict[str, Status] = documents_of(reports)
    document: WitnessViews = {
        "witness": store.admin.status().get("witness"),
        "members": [{"id": i, "witness": each.get("witness")} for i, each in statuses.items()],
        "missing": missing_members(reports),
    }
    send(json_response(document), resp)


def set_witness(store: Store, limits: Limits, req: falcon.Request, resp: falcon.Response) -> None:
    """Add or replace the witness."""
    from anchor.security.witness_location import parse_location  # noqa: PLC0415 - rarely needed

    fields = _parse(limits, req, location=str, force=bool)
    if "location" not in fields:
        raise bad_request('the field "location" is missing')
    try:
        location = parse_location(str(fields["location"]))
    except ValueError as error:
        raise bad_request(f'the field "location": {error}') from None
    _change(store, limits, WitnessAction.SET, location, fields.get("force"))
    send(ok(), resp)


def remove_witness(
    store: Store, limits: Limits, req: falcon.Request, resp: falcon.Response
) -> None:
    """Remove the witness, if there is one."""
    _parse(limits, req)
    _change(store, limits, WitnessAction.REMOVE)
    send(ok(), resp)


def reset_witness(store: Store, limits: Limits, req: falcon.Request, resp: falcon.Response) -> None:
    """Write a new record at the current location."""
    _change(store, limits, WitnessAction.RESET, force=_parse(limits, req, force=bool).get("force"))
    send(ok(), resp)


def _parse(limits: Limits, req: falcon.Request, **types: type) -> dict[str, object]:
    return parse_object(read_json_body(req, limits.max_json_bytes) or b"{}", types)


def _change(
    store: Store, limits: Limits, action: WitnessAction, location: str = "", force: object = None
) -> None:
    seconds = limits.membership_timeout
    store.admin.change_witness(action, location, force=bool(force), timeout_seconds=seconds)
