"""Reads request bodies and parses JSON in them, within size limits."""

from __future__ import annotations

import json
from collections import Counter
from typing import TYPE_CHECKING, NoReturn, Protocol

from anchor.api.http.responses import Problem, bad_request
from anchor.system.json_limits import JsonLimitError, check_json_limits

if TYPE_CHECKING:
    from collections.abc import Mapping

PIECE_BYTES = 64 << 10
MAX_JSON_DEPTH = 64
MAX_JSON_VALUES = 10_000  # The largest valid transaction has about half as many.


class Readable(Protocol):
    """A request body being received. ``read`` returns b"" at the end, and may raise Problem."""

    def read(self, size: int, /) -> bytes:
        """Return up to ``size`` bytes."""


def read_body(
    stream: Readable, declared_bytes: int | None, too_large: Problem, limit: int
) -> bytes:
    """Read a whole body, or raise ``too_large`` as soon as it is known to exceed the limit.

    ``declared_bytes`` is the Content-Length, or None for a chunked body.
    """
    if declared_bytes is not None and declared_bytes > limit:
        raise too_large
    body = bytearray()
    while piece := stream.read(PIECE_BYTES):
        body += piece
        if len(body) > limit:
            raise too_large
    return bytes(body) if declared_bytes is None else whole(bytes(body), declared_bytes)


def whole(body: bytes, declared_bytes: int) -> bytes:
    """Return the body; raises Problem if it is shorter than its declared length."""
    whole_length(len(body), declared_bytes)
    return body


def whole_length(read_bytes: int, declared_bytes: int | None) -> None:
    """Raise Problem if a body has a declared length and ended before it."""
    if declared_bytes is not None and read_bytes != declared_bytes:
        raise bad_request(f"the body ended after {read_bytes} of {declared_bytes} bytes")


def parse_object(body: bytes, fields: Mapping[str, type]) -> dict[str, object]:
    """Parse a JSON object that has only these fields and types; ``float`` means any number.

    Raises a Problem that names the error. The caller checks for missing fields.
    """
    return check_object(parse(body), fields, "the body")


def check_limits(text: bytes, what: str) -> None:
    """Raise a Problem if JSON text is too deep or has too many values to be worth parsing."""
    try:
        check_json_limits(text, MAX_JSON_DEPTH, MAX_JSON_VALUES)
    except JsonLimitError as error:
        raise bad_request(f"{what} {error}") from None


def parse(body: bytes) -> object:
    """Parse JSON that is within the limits and repeats no field; raises a Problem."""
    check_limits(body, "the body")
    try:
        return json.loads(
            body.decode("utf-8"), object_pairs_hook=_without_repetition, parse_constant=_refuse
        )
    except ValueError as error:
        raise bad_request(f"the body is not JSON: {error}") from None


def check_object(parsed: object, fields: Mapping[str, type], what: str) -> dict[str, object]:
    """Validate an already parsed value as ``parse_object`` does."""
    if not isinstance(parsed, dict):
        raise bad_request(f"{what} is not a JSON object")
    for name, value in parsed.items():
        expected = fields.get(name)
        if expected is None:
            raise bad_request(f"there is no field {_shown(name)}; there are {', '.join(fields)}")
        given = float if type(value) is int else type(value)
        if given is not expected:
            raise bad_request(f'the field "{name}" is not a {_NAMES[expected]}')
    return parsed


_NAMES = {str: "string", bool: "boolean", list: "list", float: "number", dict: "JSON object"}


def _without_repetition(pairs: list[tuple[str, object]]) -> dict[str, object]:
    parsed = dict(pairs)
    if len(parsed) != len(pairs):
        counts = Counter(name for name, _ in pairs)
        twice = next(name for name, count in counts.items() if count > 1)
        raise bad_request(f"the field {_shown(twice)} appears twice")
    return parsed


def _refuse(constant: str) -> NoReturn:
    raise ValueError(f"{constant} is not JSON")


def _shown(name: str) -> str:
    return json.dumps(name if len(name) <= 40 else name[:40] + "...")
