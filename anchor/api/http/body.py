"""Reads request bodies and parses JSON in them, within size limits."""

from __future__ import annotations

import json
from collections import Counter
from decimal import Decimal
from typing import TYPE_CHECKING, NoReturn, Protocol

from anchor.api.http.responses import Problem, bad_request
from anchor.conventions.revisions import RoundedRevisionError, check_not_rounded, is_long
from anchor.conventions.text import counted
from anchor.event_loop.json_limits import JsonLimitError, check_json_limits

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

READ_CHUNK_BYTES = 64 << 10
MAX_JSON_DEPTH = 64
MAX_JSON_VALUES = 10_000  # The largest valid transaction has about half as many.


class Readable(Protocol):
    """A request body being received. ``read`` returns b"" at the end, and may raise Problem."""

    def read(self, size: int, /) -> bytes:
        """Return up to ``size`` bytes."""


def read_body(
    stream: Readable, declared_bytes: int | None, too_large: Callable[[], Problem], limit: int
) -> bytes:
    """Read a whole body, or raise ``too_large()`` as soon as it is known to exceed the limit.

    ``declared_bytes`` is the Content-Length, or None for a chunked body. The error is created only
    when it is raised: an instance that a caller holds would keep the body through its traceback.
    """
    if declared_bytes is not None and declared_bytes > limit:
        raise too_large()
    body = bytearray()
    while chunk := stream.read(READ_CHUNK_BYTES):
        body += chunk
        if len(body) > limit:
            raise too_large()
    return bytes(body) if declared_bytes is None else complete_body(bytes(body), declared_bytes)


def complete_body(body: bytes, declared_bytes: int) -> bytes:
    """Return the body; raises Problem if it is shorter than its declared length."""
    check_length(len(body), declared_bytes)
    return body


def check_length(read_bytes: int, declared_bytes: int | None) -> None:
    """Raise Problem if a body has a declared length and ended before it."""
    if declared_bytes is not None and read_bytes != declared_bytes:
        raise bad_request(f"the body ended after {read_bytes} of {counted(declared_bytes, 'byte')}")


def parse_object(body: bytes, fields: Mapping[str, type]) -> dict[str, object]:
    """Parse a JSON object that has only these fields and types; ``float`` means any number.

    Raises a Problem that names the error. The caller checks for missing fields.
    """
    return check_object(parse_json(body), fields, "the body")


def check_limits(text: bytes, label: str) -> None:
    """Raise a Problem if JSON text is too deep or has too many values to be worth parsing."""
    try:
        check_json_limits(text, MAX_JSON_DEPTH, MAX_JSON_VALUES)
    except JsonLimitError as error:
        raise bad_request(f"{label} {error}") from None


def parse_json(body: bytes) -> object:
    """Parse JSON that is within the limits and repeats no field; raises a Problem.

    A field that is null is omitted, because generated clients send null for a field that is unset.
    """
    check_limits(body, "the body")
    try:
        return json.loads(
            body.decode("utf-8"),
            object_pairs_hook=_to_object,
            parse_float=_parse_number,
            parse_constant=_reject_constant,
        )
    except RoundedRevisionError as error:
        raise bad_request(str(error)) from None
    except ValueError as error:
        raise bad_request(f"the body is not JSON: {error}") from None


def check_object(parsed: object, fields: Mapping[str, type], label: str) -> dict[str, object]:
    """Validate an already parsed value as ``parse_object`` does."""
    if not isinstance(parsed, dict):
        raise bad_request(f"{label} is not a JSON object")
    for name, value in parsed.items():
        expected = fields.get(name)
        if expected is None:
            raise bad_request(f"there is no field {_quote(name)}; there are {', '.join(fields)}")
        actual = float if type(value) is int else type(value)
        if actual is not expected:
            raise bad_request(f'the field "{name}" is not a {_TYPE_NAMES[expected]}')
    return parsed


_TYPE_NAMES = {str: "string", bool: "boolean", list: "list", float: "number", dict: "JSON object"}


def _to_object(pairs: list[tuple[str, object]]) -> dict[str, object]:
    parsed = dict(pairs)
    if len(parsed) != len(pairs):
        counts = Counter(name for name, _ in pairs)
        duplicate = next(name for name, count in counts.items() if count > 1)
        raise bad_request(f"the field {_quote(duplicate)} appears twice")
    return {name: value for name, value in pairs if value is not None}


def _parse_number(text: str) -> float:
    """Read ``5.0`` as 5, as JSON Schema does, unless a float may have rounded the integer."""
    number = float(text)
    if not (number.is_integer() and abs(number) < 2**53):
        return number
    if is_long(int(number)):
        check_not_rounded(Decimal(text))
    return int(number)


def _reject_constant(constant: str) -> NoReturn:
    raise ValueError(f"{constant} is not JSON")


def _quote(name: str) -> str:
    return json.dumps(name if len(name) <= 40 else name[:40] + "...")
