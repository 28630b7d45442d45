"""Reads and writes NDJSON, the format of bulk import and export.

- ``{"key", "value", "key_encoding"?, "encoding"?}`` sets a key. With ``ttl`` or ``session`` the key
  expires.
- ``{"delete", "key_encoding"?}`` deletes a key.

An encoding is ``utf-8`` (the default) or ``base64``. An optional field may be null. Empty lines are
skipped.

There may be millions of lines, so all lines that arrive together are parsed in one call, as a list.
This is as strict as parsing them one by one. No object can span two lines, because every line break
lies between a closing and an opening brace, valid objects contain no nested objects, and JSON
strings contain no raw line breaks. Input of any other shape is parsed line by line, so that the
error can name the line.
"""

from __future__ import annotations

import codecs
import json
from binascii import b2a_base64
from json.encoder import encode_basestring
from typing import TYPE_CHECKING, cast

from anchor.api.http.key_json import encode_utf8, text_to_bytes
from anchor.api.http.responses import Problem, bad_request, value_too_large
from anchor.api.http.strict_json import MAX_JSON_DEPTH, MAX_JSON_VALUES
from anchor.api.http.target import key_length_error
from anchor.api.kv.expiry_parser import EXPIRY_PARAMETERS, parse_expiry_fields
from anchor.api.kv.format_hints import ImportHint, hint_for_fields, hint_for_text
from anchor.conventions.json_fields import bytes_field
from anchor.event_loop.json_limits import JsonLimitError, check_json_limits
from anchor.fsm import encode_delete, encode_lifetime, encode_put

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from anchor.api.limits import Limits

type _Pairs = tuple[tuple[str, object], ...]

_EXPECTED_FORMS = (
    'it is not {"key", "value"} or {"delete"}, perhaps with "key_encoding" and "encoding"'
)
_PUT_FIELDS = {"key", "value", "key_encoding", "encoding", *EXPIRY_PARAMETERS}
_DELETE_FIELDS = {"delete", "key_encoding"}
_UNSET = tuple((name, None) for name in _PUT_FIELDS - {"key", "value"})

CHUNK_CHARACTERS = 512 << 10
_UNCHECKED_BYTES = 128 << 10  # A block is longer only if it has a long line.

_decode = json.JSONDecoder(object_pairs_hook=tuple).decode
_encode = json.JSONEncoder(ensure_ascii=False, separators=(",", ":")).encode


class NdjsonReader:
    """Parses lines into commands.

    ``count`` lines were valid so far, ``deleted`` of them deletes.
    """

    def __init__(self, limits: Limits, maybe_yield: Callable[[], object] = lambda: None) -> None:
        self._limits = limits
        self._maybe_yield = maybe_yield
        # One byte of a value can take six here: NUL is written \u0000.
        self.max_line_bytes = 6 * (limits.max_key_bytes + limits.max_value_bytes) + 128
        self.count = 0
        self.deleted = 0
        self.has_expiring_keys = False  # whether any key so far has a TTL or session

    def read(self, block: bytes) -> Iterator[bytes]:
        """Yield the commands for these lines; raises Problem at the first invalid one."""
        if not self.count:
            block = block.removeprefix(codecs.BOM_UTF8)
        if block.isspace():
            self.count += block.count(b"\n")
            return
        objects = _parse_all(block, self._maybe_yield)
        try:
            if objects is None:
                yield from self._read_each(block)
                return
            for index, pairs in enumerate(objects):
                try:
                    command = self._to_command(pairs)
                except Problem:
                    # A line that exceeds a JSON limit is never valid. Report the limit first.
                    _parse(block.split(b"\n")[index], self._maybe_yield)
                    raise
                self.count += 1
                yield command
        except Problem as problem:
            raise self.with_line_number(problem) from None

    def with_line_number(self, problem: Problem) -> Problem:
        """Return the problem prefixed with the number of the line after the last valid one."""
        return problem.at_line(self.count + 1)

    def line_too_long(self) -> Problem:
        """Return the error for an unfinished line that already exceeds the limit."""
        return self.with_line_number(bad_request(f"it has more than {self.max_line_bytes} bytes"))

    def _read_each(self, block: bytes) -> Iterator[bytes]:
        for line in block.split(b"\n")[:-1]:
            # Concatenated files may have a BOM in the middle.
            text = line.removeprefix(codecs.BOM_UTF8)
            command = self._to_command(_parse(text, self._maybe_yield)) if text.strip() else None
            self.count += 1
            if command is not None:
                yield command

    def _to_command(self, pairs: _Pairs) -> bytes:
        if len(pairs) == 2:  # the common case
            (first, key), (second, value) = pairs
            if first == "key" and second == "value" and type(key) is type(value) is str:
                return self._put(encode_utf8(key), encode_utf8(value))
        pairs = tuple(each for each in pairs if each not in _UNSET)
        fields = dict(pairs)
        if len(fields) != len(pairs) or not all(type(value) is str for value in fields.values()):
            raise _invalid_fields(fields)
        texts = cast("dict[str, str]", fields)
        if {"key", "value"} <= texts.keys() <= _PUT_FIELDS:
            value = text_to_bytes(texts["value"], texts.get("encoding"))
            put = self._put(text_to_bytes(texts["key"], texts.get("key_encoding")), value)
            expiry = parse_expiry_fields(texts)
            if expiry is None:
                return put
            self.has_expiring_keys = True
            return put + encode_lifetime(expiry)
        if {"delete"} <= texts.keys() <= _DELETE_FIELDS:
            key = self._check_key(text_to_bytes(texts["delete"], texts.get("key_encoding")))
            self.deleted += 1
            return encode_delete(key)
        raise _invalid_fields(fields)

    def _put(self, key: bytes, value: bytes) -> bytes:
        if len(value) > self._limits.max_value_bytes:
            raise value_too_large(self._limits.max_value_bytes)
        return encode_put(self._check_key(key), value)

    def _check_key(self, key: bytes) -> bytes:
        if not 0 < len(key) <= self._limits.max_key_bytes:
            raise key_length_error(key, self._limits.max_key_bytes)
        return key


def _parse_all(block: bytes, maybe_yield: Callable[[], object]) -> list[_Pairs] | None:
    """Parse all lines in one call; return None if they do not have the usual shape."""
    lines = block.count(b"\n")
    if block[:1] != b"{" or block[-2:] != b"}\n" or block.count(b"}\n{") != lines - 1:
        return None
    try:
        if len(block) > _UNCHECKED_BYTES:
            check_json_limits(block, MAX_JSON_DEPTH, MAX_JSON_VALUES, maybe_yield)
        objects: list[_Pairs] = _decode("[" + block[:-1].decode().replace("\n", ",\n") + "]")
    except ValueError, RecursionError:
        return None
    return objects if len(objects) == lines else None


def _parse(line: bytes, maybe_yield: Callable[[], object]) -> _Pairs:
    try:
        check_json_limits(line, MAX_JSON_DEPTH, MAX_JSON_VALUES, maybe_yield)
        parsed = _decode(line.decode())
    except JsonLimitError as error:
        reason = f"it {error}"
    except json.JSONDecodeError as error:
        message = error.msg.removesuffix(" at")  # some messages end in " at"
        reason = f"it is not JSON: {message} at character {error.pos + 1}"
    except ValueError as error:
        reason = f"it is not JSON: {error}"
    else:
        if type(parsed) is tuple:
            return parsed
        reason = _EXPECTED_FORMS
    raise _invalid_line(reason, hint_for_text(line))


def _invalid_fields(fields: dict[str, object]) -> Problem:
    known = _DELETE_FIELDS if "delete" in fields else _PUT_FIELDS
    return _invalid_line(_EXPECTED_FORMS, hint_for_fields(fields, known))


def _invalid_line(reason: str, hint: str) -> Problem:
    problem = bad_request(f"{reason}; {hint}" if hint else reason)
    if isinstance(hint, ImportHint):
        problem.other_format = f"{reason}; {hint.finding}"
    return problem


def write_lines(entries: Iterable[tuple[bytes, bytes]]) -> bytes:
    """Encode keys and values, one line each, in the format that ``NdjsonReader`` reads."""
    return b"".join(map(_encode_line, entries))


def write_line(entry: tuple[bytes, bytes]) -> Iterator[bytes]:
    """Encode the line of a large value in chunks, because each MiB takes 3 ms."""
    fields = _entry_fields(entry)
    text, fields["value"] = fields["value"], ""
    before, after = _encode(fields).encode().split(b'"value":""', 1)
    yield before + b'"value":"'
    for start in range(0, len(text), CHUNK_CHARACTERS):
        yield _encode(text[start : start + CHUNK_CHARACTERS])[1:-1].encode()
    yield b'"' + after + b"\n"


def _encode_line(entry: tuple[bytes, bytes]) -> bytes:
    """Encode what ``_entry_fields`` returns, without building a dictionary."""
    key, key_encoding = _encode_string(entry[0], b',"key_encoding":"base64"')
    value, encoding = _encode_string(entry[1], b',"encoding":"base64"')
    return b'{"key":%b,"value":%b%b%b}\n' % (key, value, key_encoding, encoding)


def _encode_string(content: bytes, base64_member: bytes) -> tuple[bytes, bytes]:
    """Return a JSON string for these bytes, and ``base64_member`` unless they are UTF-8."""
    try:
        return encode_basestring(content.decode()).encode(), b""
    except UnicodeDecodeError:
        return b'"%b"' % b2a_base64(content, newline=False), base64_member


def _entry_fields(entry: tuple[bytes, bytes]) -> dict[str, str]:
    key, value = (
        bytes_field("key", "key_encoding", entry[0]),
        bytes_field("value", "encoding", entry[1]),
    )
    return {"key": "", "value": "", **key, **value}  # encodings come last
