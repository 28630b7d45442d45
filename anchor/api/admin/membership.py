"""Handlers for membership changes and leadership transfer.

Each handler parses a JSON body, waits for the change, and raises Problem or NodeError on failure.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Protocol

from anchor.api.http.body import check_object, parse_json, parse_object
from anchor.api.http.responses import Response, bad_request, json_response, ok
from anchor.replica.errors import WrongCluster
from anchor.transport import TargetMember

if TYPE_CHECKING:
    from collections.abc import Mapping

    from anchor.api.limits import Limits
    from anchor.api.store import Membership, Store

_MEMBER_FIELDS = {"id": str, "addr": str, "http_addr": str, "voter": bool}
_ID = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")
_ADDRESS = re.compile(r"(?:[A-Za-z0-9._-]{1,253}|\[[0-9A-Fa-f:.%]{2,64}\]):([0-9]{1,5})")


class MembershipChange(Protocol):
    """A handler that takes a request body."""

    def __call__(self, body: bytes) -> Response:
        """Apply the change that the body describes."""


class _Handler:
    def __init__(self, membership: Membership, limits: Limits) -> None:
        self._membership = membership
        self._timeout = limits.membership_timeout


class AddMember(_Handler):
    """Adds a node to the cluster."""

    def __call__(self, body: bytes) -> Response:
        member = _parse_member(parse_object(body, _MEMBER_FIELDS))
        self._membership.add_member(
            member.id,
            member.address,
            member.http_address,
            voter=member.voter,
            timeout_seconds=self._timeout,
        )
        return ok()


class RemoveMember(_Handler):
    """Removes a member."""

    def __call__(self, body: bytes) -> Response:
        fields = parse_object(body, {"id": str})
        self._membership.remove_member(_parse_member_id(fields), self._timeout)
        return ok()


class ReplaceMembers(_Handler):
    """Replaces the member list with ``[{…}, …]`` or ``{"members": […], "force": …}``."""

    def __call__(self, body: bytes) -> Response:
        parsed = parse_json(body)
        if isinstance(parsed, list):
            parsed = {"members": parsed}
        fields = check_object(parsed, {"members": list, "force": bool}, "the body")
        members = fields.get("members")
        targets = _parse_members(members if isinstance(members, list) else [])
        self._membership.replace_members(
            targets,
            force=bool(fields.get("force", False)),
            timeout_seconds=self._timeout,
        )
        return ok()


class PromoteMember(_Handler):
    """Promotes a learner to a voter."""

    def __call__(self, member_id: str, body: bytes) -> Response:
        """Promote the member. The body must be empty or ``{}``."""
        if body:
            parse_object(body, {})
        self._membership.promote(_parse_member_id({"id": member_id}), self._timeout)
        return ok()


class TransferLeadership(_Handler):
    """Transfers leadership to another member."""

    def __call__(self, body: bytes) -> Response:
        """Transfer leadership and return the new leader."""
        fields = parse_object(body, {"id": str}) if body else {}
        member_id = _parse_member_id(fields) if fields else ""
        self._membership.transfer_leadership(member_id, self._timeout)
        return json_response(self._membership.leader())


def describe_leader(store: Store) -> Mapping[str, object]:
    """Describe the leader; raises NodeError if there is none or this is the wrong cluster."""
    if reason := store.status().get("wrong_cluster"):
        raise WrongCluster(str(reason))
    return store.membership.leader()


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
