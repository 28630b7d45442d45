"""Handlers for membership changes and leadership transfer.

Each POST parses a JSON body, waits for the change, and raises Problem or NodeError on failure.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from anchor.api.http.body import check_object, parse_json, parse_object
from anchor.api.http.responses import bad_request, json_response, ok, send
from anchor.api.http.wsgi import read_json_body
from anchor.replica.errors import WrongCluster
from anchor.transport import TargetMember

if TYPE_CHECKING:
    import falcon

    from anchor.api.limits import Limits
    from anchor.node.store import Store

_MEMBER_FIELDS = {"id": str, "addr": str, "http_addr": str, "voter": bool}
_ID = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")
_ADDRESS = re.compile(r"(?:[A-Za-z0-9._-]{1,253}|\[[0-9A-Fa-f:.%]{2,64}\]):([0-9]{1,5})")


def add_member(store: Store, limits: Limits, req: falcon.Request, resp: falcon.Response) -> None:
    """Add a node to the cluster."""
    member = _parse_member(parse_object(read_json_body(req, limits.max_json_bytes), _MEMBER_FIELDS))
    addresses = member.address, member.http_address
    store.admin.membership.add_member(
        member.id, *addresses, voter=member.voter, timeout_seconds=limits.membership_timeout
    )
    send(ok(), resp)


def remove_member(store: Store, limits: Limits, req: falcon.Request, resp: falcon.Response) -> None:
    """Remove a member. For a retry's sake, an unknown ID differs only in ``X-Removed: 0``."""
    fields = parse_object(read_json_body(req, limits.max_json_bytes), {"id": str})
    member_id, membership = _parse_member_id(fields), store.admin.membership
    was_known = membership.knows(member_id)
    membership.remove_member(member_id, limits.membership_timeout)
    send(ok(), resp)
    if not was_known:
        resp.set_header("X-Removed", "0")


def list_members(store: Store, _req: falcon.Request, resp: falcon.Response) -> None:
    """Return the members that this node knows."""
    send(json_response(store.admin.membership.members()), resp)


def replace_members(
    store: Store, limits: Limits, req: falcon.Request, resp: falcon.Response
) -> None:
    """Replace the member list with ``[{…}, …]`` or ``{"members": […], "force": …}``."""
    parsed = parse_json(read_json_body(req, limits.max_json_bytes))
    if isinstance(parsed, list):
        parsed = {"members": parsed}
    fields = check_object(parsed, {"members": list, "force": bool}, "the body")
    members, force = fields.get("members"), bool(fields.get("force"))
    targets = _parse_members(members if isinstance(members, list) else [])
    store.admin.membership.replace_members(
        targets, force=force, timeout_seconds=limits.membership_timeout
    )
    send(ok(), resp)


def promote(
    store: Store, limits: Limits, req: falcon.Request, resp: falcon.Response, member_id: str
) -> None:
    """Make a learner a voter. The body is empty or ``{}``."""
    parse_object(read_json_body(req, limits.max_json_bytes) or b"{}", {})
    store.admin.membership.promote(_parse_member_id({"id": member_id}), limits.membership_timeout)
    send(ok(), resp)


def get_leader(store: Store, _req: falcon.Request, resp: falcon.Response) -> None:
    """Describe the leader; raises NodeError if there is none or this is the wrong cluster."""
    if reason := store.admin.status().get("wrong_cluster"):
        raise WrongCluster(str(reason))
    send(json_response(store.admin.membership.leader()), resp)


def transfer_leadership(
    store: Store, limits: Limits, req: falcon.Request, resp: falcon.Response
) -> None:
    """Transfer leadership and return the new leader."""
    fields = parse_object(read_json_body(req, limits.max_json_bytes) or b"{}", {"id": str})
    member_id = _parse_member_id(fields) if fields else ""
    store.admin.membership.transfer_leadership(member_id, limits.membership_timeout)
    send(json_response(store.admin.membership.leader()), resp)


def _parse_members(items: list[object]) -> list[TargetMember]:
    targets = [_parse_member(check_object(item, _MEMBER_FIELDS, "a member")) for item in items]
    for name, values in (
        ("id", [target.id for target in targets]),
        ("addr", [target.address for target in targets]),
    ):
        if len(set(values)) < len(values):
            raise bad_request(f'two members have the same "{name}"')
    if not any(target.voter for target in targets):
        raise bad_request('the field "members" names no voter')
    return targets


def _parse_member(fields: dict[str, object]) -> TargetMember:
    return TargetMember(
        _parse_member_id(fields),
        _parse_address(fields, "addr"),
        _parse_address(fields, "http_addr") if "http_addr" in fields else "",
        voter=bool(fields.get("voter", True)),
    )


def _parse_member_id(fields: dict[str, object]) -> str:
    member_id = _required_string(fields, "id")
    if not _ID.fullmatch(member_id):
        raise bad_request('the field "id" is not 1 to 64 letters, digits, dots, dashes or _')
    return member_id


def _parse_address(fields: dict[str, object], name: str) -> str:
    address = _required_string(fields, name)
    parsed = _ADDRESS.fullmatch(address)
    if parsed is None or not 0 < int(parsed[1]) < 65536:
        raise bad_request(f'the field "{name}" is not host:port')
    return address


def _required_string(fields: dict[str, object], name: str) -> str:
    text = fields.get(name)
    if not isinstance(text, str):
        raise bad_request(f'the field "{name}" is missing')
    return text
