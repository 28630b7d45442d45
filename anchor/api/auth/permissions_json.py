"""Renders permissions as JSON for responses and the audit log."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.api.http.key_json import named
from anchor.security.permissions import is_single_key

if TYPE_CHECKING:
    from anchor.fsm import Span
    from anchor.security.permissions import Rights


def described_rights(rights: Rights) -> dict[str, object]:
    """Return permissions in the format that :mod:`anchor.api.admin.permissions_parser` reads."""
    return {
        "read": [_place_of(span) for span in rights.reads],
        "write": [_place_of(span) for span in rights.writes],
        "state": rights.sees_state,
        "admin": rights.administers,
    }


def _place_of(span: Span) -> dict[str, str]:
    return named("key" if is_single_key(span) else "prefix", "encoding", span[0])
