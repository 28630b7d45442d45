"""Parses and describes permissions in the JSON form of ``/users``.

The format is ``{"read": [{"prefix": "app/"}], "write": [{"key": "app/x"}], "state": true,
"compact": true, "admin": false}``, and every field is optional. A prefix or key is text unless
``"encoding"`` is ``base64``.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from anchor.api.http.body import check_object
from anchor.api.http.key_json import text_to_bytes
from anchor.api.http.responses import bad_request
from anchor.conventions.json_fields import bytes_to_text
from anchor.security.permissions import Permissions, is_single_key, prefix_range, single_key_range

if TYPE_CHECKING:
    from collections.abc import Mapping

    from anchor.documents import users as documents
    from anchor.fsm import KeyRange


GRANT_FIELDS: Mapping[str, type] = {
    "read": list,
    "write": list,
    "state": bool,
    "compact": bool,
    "admin": bool,
}
MAX_GRANTS = 1000
_RANGE_FIELDS = {"prefix": str, "key": str, "encoding": str}


def parse_grants(parsed: object, label: str) -> Permissions:
    """Parse permissions from a JSON object; raises Problem."""
    fields = check_object(parsed, GRANT_FIELDS, label)
    reads, writes = (
        tuple(map(_parse_key_range, cast("list[object]", fields.get(name, []))))
        for name in ("read", "write")
    )
    if len(reads) + len(writes) > MAX_GRANTS:
        raise bad_request(
            f"a user has at most {MAX_GRANTS} grants; grant a prefix to cover many keys"
        )
    return Permissions(
        reads,
        writes,
        sees_state=fields.get("state") is True,
        administers=fields.get("admin") is True,
        compacts=fields.get("compact") is True,
    )


def with_grants(permissions: Permissions, added: Permissions) -> Permissions:
    """Return ``permissions`` with the added grants."""
    return Permissions(
        tuple(dict.fromkeys((*permissions.reads, *added.reads))),
        tuple(dict.fromkeys((*permissions.writes, *added.writes))),
        permissions.sees_state or added.sees_state,
        permissions.administers or added.administers,
        permissions.compacts or added.compacts,
    )


def without_grants(permissions: Permissions, removed: Permissions) -> Permissions:
    """Remove grants; raises Problem unless each one matches an existing grant exactly."""
    for name, granted, revoked in (
        ("read", permissions.reads, removed.reads),
        ("write", permissions.writes, removed.writes),
    ):
        for key_range in revoked:
            if key_range not in granted:
                prefix = bytes_to_text(key_range[0])[0]
                raise bad_request(
                    f'there is no such grant to {name} "{prefix}"; revoke it as it was granted'
                )
    return Permissions(
        tuple(key_range for key_range in permissions.reads if key_range not in removed.reads),
        tuple(key_range for key_range in permissions.writes if key_range not in removed.writes),
        permissions.sees_state and not removed.sees_state,
        permissions.administers and not removed.administers,
        permissions.compacts and not removed.compacts,
    )


def _parse_key_range(parsed: object) -> KeyRange:
    fields = check_object(parsed, _RANGE_FIELDS, "a grant")
    if ("prefix" in fields) is ("key" in fields):
        raise bad_request('a grant has either a "prefix" or a "key"')
    name = "prefix" if "prefix" in fields else "key"
    content = text_to_bytes(str(fields[name]), cast("str | None", fields.get("encoding")))
    if name == "prefix":
        return prefix_range(content)
    if not content:
        raise bad_request('the "key" of a grant is empty')
    return single_key_range(content)


def describe_permissions(permissions: Permissions) -> documents.Permissions:
    """Return permissions in the format that ``parse_grants`` reads."""
    return {
        "read": [_describe_range(key_range) for key_range in permissions.reads],
        "write": [_describe_range(key_range) for key_range in permissions.writes],
        "state": permissions.sees_state,
        "compact": permissions.compacts,
        "admin": permissions.administers,
    }


def _describe_range(key_range: KeyRange) -> documents.Grant:
    text, encoding = bytes_to_text(key_range[0])
    grant: documents.Grant = {"key": text} if is_single_key(key_range) else {"prefix": text}
    if encoding != "utf-8":
        grant["encoding"] = encoding
    return grant
