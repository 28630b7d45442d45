"""Reads request bodies and parses JSON in them, within size limits."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from anchor.api.http.responses import Problem, bad_request
from anchor.api.http.strict_json import decode_json, quote_name
from anchor.conventions.text import counted
from anchor.event_loop.yielding import Yielder

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

READ_CHUNK_BYTES = 64 << 10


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


def parse_json(body: bytes) -> object:
    """Like ``decode_json``, while other greenlets run."""
    return decode_json(body, Yielder().maybe_yield)


def check_object(parsed: object, fields: Mapping[str, type], label: str) -> dict[str, object]:
    """Validate an already parsed value as ``parse_object`` does."""
    if not isinstance(parsed, dict):
        raise bad_request(f"{label} is not a JSON object")
    for name, value in parsed.items():
        expected = fields.get(name)
        if expected is None:
            raise bad_request(
                f"there is no field {quote_name(name)}; there are {', '.join(fields)}"
            )
        actual = float if type(value) is int else type(value)
        if actual is not expected:
            raise bad_request(f'the field "{name}" is not a {_TYPE_NAMES[expected]}')
    return parsed


_TYPE_NAMES = {str: "string", bool: "boolean", list: "list", float: "number", dict: "JSON object"}
