"""Parses JSON requests, with a cached parser function for each protobuf field."""

from __future__ import annotations

import json
import re
from binascii import a2b_base64
from decimal import Decimal
from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias, TypeVar

from google.protobuf.descriptor import FieldDescriptor

from anchor.etcd.errors import Code, EtcdError, failed
from anchor.fsm import MOST_OPERATIONS
from anchor.system.json_limits import JsonLimitError, check_json_limits

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from google.protobuf.descriptor import Descriptor, EnumDescriptor
    from google.protobuf.message import Message

MAX_MESSAGE_BYTES = 2 << 20  # etcd's limit for a protobuf-encoded request
MAX_BODY_BYTES = MAX_MESSAGE_BYTES * 3 // 2  # the same in base64, plus JSON syntax
MAX_JSON_VALUES = 50_000  # enough for the 8,000 operations that nested transactions may have

_M = TypeVar("_M", bound="Message")
_Reader: TypeAlias = "Callable[[Any], Any]"

_DEEPEST = 100  # the nesting limit of protobuf parsers
_INTEGER = re.compile(r"-?[0-9]{1,20}")
_BLANK = re.compile(r"[ \t\r\n]*")


def request_of(kind: type[_M], body: bytes) -> _M:
    """Parse one request. An empty body is a request with default values. Raises an EtcdError."""
    return next(requests_of(kind, body), None) or kind()


def requests_of(kind: type[_M], body: bytes) -> Iterator[_M]:
    """Parse a sequence of requests. Raises an EtcdError at the first invalid one."""
    try:
        check_json_limits(body, 2 * _DEEPEST, MAX_JSON_VALUES)  # Lists are levels here too.
    except JsonLimitError as error:
        raise _senseless(f"it {error}") from None
    text = body.decode(errors="replace")
    may_be_deep = body.count(b"{") > _DEEPEST
    begin = _skip_blanks(text, 0)
    while begin < len(text):
        try:
            parsed, end = _DECODER.raw_decode(text, begin)
            if may_be_deep:
                _check_depth(parsed)
            fields = _fields_of(kind.DESCRIPTOR)  # type: ignore[arg-type] # upb has its own
            request = kind(**_content(fields, parsed))
        except json.JSONDecodeError as error:
            what = error.msg.removesuffix(" at")  # some messages end with this word
            raise _senseless(f"it is not JSON: {what} at character {error.pos + 1}") from None
        except (ValueError, TypeError, RecursionError) as error:
            raise _senseless(error) from None
        if len(body) > MAX_MESSAGE_BYTES < request.ByteSize():
            raise too_large()
        yield request
        begin = _skip_blanks(text, end)


def _senseless(why: object) -> EtcdError:
    return EtcdError(Code.INVALID_ARGUMENT, f"invalid request: {why}")


def too_large() -> EtcdError:
    """Return gRPC's error for a request that exceeds the message size limit."""
    text = f"grpc: received message larger than max ({MAX_MESSAGE_BYTES})"
    return EtcdError(Code.RESOURCE_EXHAUSTED, text)


def _skip_blanks(text: str, begin: int) -> int:
    blank = _BLANK.match(text, begin)
    return blank.end() if blank else begin


def _refuse_constant(name: str) -> object:
    raise ValueError(f"{name} is not JSON")


_DECODER = json.JSONDecoder(parse_float=Decimal, parse_constant=_refuse_constant)


class _Field(NamedTuple):
    """How to parse one field of a request."""

    name: str
    read: _Reader
    group: str = ""  # the name of its ``oneof``, if any


def _check_depth(parsed: object, left: int = _DEEPEST) -> None:
    """Raise ValueError if the message is nested too deeply for other members to parse."""
    if left == 0:
        raise ValueError(f"it is nested too deep: the limit is {_DEEPEST} levels of messages")
    if isinstance(parsed, dict):
        for value in parsed.values():
            _check_depth(value, left - 1)
    elif isinstance(parsed, list):
        for value in parsed:  # a list does not add a level
            _check_depth(value, left)


def _content(fields: dict[str, _Field], parsed: Any) -> dict[str, Any]:  # noqa: ANN401 - any JSON
    """Convert a JSON object to keyword arguments for a message's constructor."""
    if type(parsed) is not dict:
        raise ValueError("it is not an object")
    found = {}
    groups = set()
    for name, value in parsed.items():
        field = fields.get(name)
        if field is None or value is None:
            continue
        if field.group:
            if field.group in groups:
                raise ValueError(f"{name} and another {field.group} exclude each other")
            groups.add(field.group)
        try:
            found[field.name] = field.read(value)
        except ValueError as error:
            raise ValueError(f"{name}: {error}") from None
    return found


_known: dict[Descriptor, dict[str, _Field]] = {}


def _fields_of(descriptor: Descriptor) -> dict[str, _Field]:
    """Return a message's fields, keyed by both their ``snake_case`` and ``camelCase`` names."""
    fields = _known.get(descriptor)
    if fields is None:
        fields = _known[descriptor] = {}  # cache it first, because transactions are recursive
        for field in descriptor.fields:
            group = field.containing_oneof.name if field.containing_oneof else ""
            known = _Field(field.name, _reader_of(field), group)
            fields[field.name] = fields[field.json_name] = known
    return fields


def _reader_of(field: FieldDescriptor) -> _Reader:
    read = _reader_of_one(field)
    if not field.is_repeated:
        return read

    def read_all(parsed: Any) -> list[Any]:  # noqa: ANN401 - any JSON
        if type(parsed) is not list:
            raise ValueError("it is not a list")
        if len(parsed) > MOST_OPERATIONS and field.full_name.startswith("etcdserverpb.TxnRequest."):
            raise failed(Code.INVALID_ARGUMENT, "too many operations in txn request")
        return [read(each) for each in parsed]

    return read_all


def _reader_of_one(field: FieldDescriptor) -> _Reader:
    if field.message_type is not None:
        fields = _fields_of(field.message_type)
        return lambda parsed: _content(fields, parsed)
    if field.enum_type is not None:
        return _enum_reader(field.enum_type)
    readers: dict[int, _Reader] = {
        FieldDescriptor.TYPE_BYTES: _read_bytes,
        FieldDescriptor.TYPE_STRING: _read_text,
        FieldDescriptor.TYPE_BOOL: _read_truth,
    }
    return readers.get(field.type, _read_number)


def _read_bytes(parsed: Any) -> bytes:  # noqa: ANN401 - any JSON
    if type(parsed) is not str:
        raise ValueError(_NO_BASE64)
    try:
        return a2b_base64(parsed, strict_mode=True)
    except ValueError:  # etcd also accepts URL-safe, unpadded and line-wrapped base64
        plain = re.sub(r"[\r\n]|=+$", "", parsed).translate(_URL_SAFE)
    try:
        return a2b_base64(plain + "=" * (-len(plain) % 4), strict_mode=True)
    except ValueError:
        raise ValueError(_NO_BASE64) from None


_NO_BASE64 = "it is not base64, as `printf hello | base64` prints it"
_URL_SAFE = str.maketrans("-_", "+/")


def _read_text(parsed: Any) -> str:  # noqa: ANN401 - any JSON
    if type(parsed) is not str:
        raise ValueError("it is not text")
    return parsed


def _read_truth(parsed: Any) -> bool:  # noqa: ANN401 - any JSON
    if type(parsed) is not bool:
        raise ValueError("it is neither true nor false")
    return parsed


def _read_number(parsed: Any) -> int:  # noqa: ANN401 - any JSON
    if type(parsed) is int:
        return parsed
    if type(parsed) is str and _INTEGER.fullmatch(parsed):
        return int(parsed)
    if type(parsed) is Decimal and -1 << 63 <= parsed < 1 << 64 and parsed == int(parsed):  # 1e3
        return int(parsed)
    raise ValueError("it is not a whole number")


def _enum_reader(enum: EnumDescriptor) -> _Reader:
    numbers = {name: value.number for name, value in enum.values_by_name.items()}

    def read(parsed: Any) -> int:  # noqa: ANN401 - any JSON
        if type(parsed) is not str:
            return _read_number(parsed)
        if parsed not in numbers:
            raise ValueError(f"{parsed[:20]} is none of {', '.join(numbers)}")
        return numbers[parsed]

    return read
