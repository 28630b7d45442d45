"""Parses the permissions in grant and revoke requests.

The format is ``{"read": [{"prefix": "app/"}], "write": [{"key": "app/x"}], "state": true, "admin":
false}``, and every field is optional. A prefix or key is text unless ``"encoding"`` is ``base64``.
:mod:`anchor.api.auth.permissions_json` writes the same format.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from anchor.api.http.body import check_object
from anchor.api.http.key_json import named
from anchor.api.http.responses import bad_request
from anchor.api.kv.ndjson import bytes_of
from anchor.security.permissions import Rights, span_of_key, span_of_prefix

if TYPE_CHECKING:
    from collections.abc import Mapping

    from anchor.fsm import Span

GRANT_FIELDS: Mapping[str, type] = {"read": list, "write": list, "state": bool, "admin": bool}
MOST_GRANTS = 1000
_PLACE = {"prefix": str, "key": str, "encoding": str}


def grants_of(asked: object, what: str) -> Rights:
    """Parse permissions from a JSON object; raises Problem."""
    fields = check_object(asked, GRANT_FIELDS, what)
    reads, writes = (
        tuple(map(_span_of, cast("list[object]", fields.get(name, []))))
        for name in ("read", "write")
    )
    if len(reads) + len(writes) > MOST_GRANTS:
        raise bad_request(
            f"a user has at most {MOST_GRANTS} grants; grant a prefix to cover many keys"
        )
    return Rights(reads, writes, fields.get("state") is True, fields.get("admin") is True)


def with_grants(rights: Rights, more: Rights) -> Rights:
    """Return ``permissions`` with the added grants."""
    return Rights(
        tuple(dict.fromkeys((*rights.reads, *more.reads))),
        tuple(dict.fromkeys((*rights.writes, *more.writes))),
        rights.sees_state or more.sees_state,
        rights.administers or more.administers,
    )


def without_grants(rights: Rights, less: Rights) -> Rights:
    """Remove grants; raises Problem unless each one matches an existing grant exactly."""
    for name, given, taken in (
        ("read", rights.reads, less.reads),
        ("write", rights.writes, less.writes),
    ):
        for span in taken:
            if span not in given:
                place = named("prefix", "encoding", span[0])["prefix"]
                raise bad_request(
                    f'there is no such grant to {name} "{place}"; revoke it as it was granted'
                )
    return Rights(
        tuple(span for span in rights.reads if span not in less.reads),
        tuple(span for span in rights.writes if span not in less.writes),
        rights.sees_state and not less.sees_state,
        rights.administers and not less.administers,
    )


def _span_of(asked: object) -> Span:
    fields = check_object(asked, _PLACE, "a grant")
    if ("prefix" in fields) is ("key" in fields):
        raise bad_request('a grant has either a "prefix" or a "key"')
    name = "prefix" if "prefix" in fields else "key"
    content = bytes_of(str(fields[name]), cast("str | None", fields.get("encoding")))
    if name == "prefix":
        return span_of_prefix(content)
    if not content:
        raise bad_request('the "key" of a grant is empty')
    return span_of_key(content)
