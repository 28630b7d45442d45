"""Parses JSON requests, with a cached parser function for each protobuf field."""

from __future__ import annotations

import json
import re
from binascii import a2b_base64
from decimal import Decimal
from typing import TYPE_CHECKING, Any, NamedTuple

from google.protobuf.descriptor import FieldDescriptor

from anchor.conventions.revisions import RoundedRevisionError, check_not_rounded
from anchor.etcd.errors import Code, EtcdError, server_error
from anchor.etcd.gateway.encoding import is_repeated
from anchor.event_loop.json_limits import JsonLimitError, check_json_limits
from anchor.event_loop.yielding import Yielder
from anchor.fsm import MAX_OPERATIONS

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from google.protobuf.descriptor import Descriptor, EnumDescriptor
    from google.protobuf.message import Message


MAX_MESSAGE_BYTES = 2 << 20  # etcd's limit for a protobuf-encoded request
MAX_BODY_BYTES = MAX_MESSAGE_BYTES * 3 // 2  # the same in base64, plus JSON syntax
MAX_JSON_VALUES = 50_000  # enough for the 8,000 operations that nested transactions may have

type _Reader = Callable[[Any], Any]

_MAX_DEPTH = 100  # the nesting limit of protobuf parsers
_INTEGER = re.compile(r"-?[0-9]{1,20}")
_WHITESPACE = re.compile(r"[ \t\r\n]*")


class RoundedRequestError(EtcdError):
    """A request has a revision that may be rounded."""


def parse_request[M: Message](message_type: type[M], body: bytes) -> M:
    """Parse one request. An empty body is a request with default values. Raises an EtcdError."""
    return next(parse_requests(message_type, body), None) or message_type()


def parse_requests[M: Message](message_type: type[M], body: bytes) -> Iterator[M]:
    """Parse a sequence of requests. Raises an EtcdError at the first invalid one."""
    try:
        # Lists are levels here too.
        check_json_limits(body, 2 * _MAX_DEPTH, MAX_JSON_VALUES, Yielder().maybe_yield)
    except JsonLimitError as error:
        raise _invalid_request(f"it {error}") from None
    text = body.decode(errors="replace")
    may_be_deep = body.count(b"{") > _MAX_DEPTH
    start = _skip_whitespace(text, 0)
    while start < len(text):
        try:
            parsed, end = _DECODER.raw_decode(text, start)
            if may_be_deep:
                _check_depth(parsed)
            fields = _message_fields(message_type.DESCRIPTOR)  # type: ignore[arg-type] # upb has its own
            request = message_type(**_parse_fields(fields, parsed))
        except json.JSONDecodeError as error:
            problem = error.msg.removesuffix(" at")  # some messages end with this word
            raise _invalid_request(
                f"it is not JSON: {problem} at character {error.pos + 1}"
            ) from None
        except RoundedRevisionError as error:
            raise RoundedRequestError(Code.INVALID_ARGUMENT, f"invalid request: {error}") from None
        except (ValueError, TypeError, RecursionError) as error:
            raise _invalid_request(error) from None
        if len(body) > MAX_MESSAGE_BYTES < request.ByteSize():
            raise too_large()
        yield request
        start = _skip_whitespace(text, end)


def _invalid_request(reason: object) -> EtcdError:
    return EtcdError(Code.INVALID_ARGUMENT, f"invalid request: {reason}")


def too_large() -> EtcdError:
    """Return gRPC's error for a request that exceeds the message size limit."""
    text = f"grpc: received message larger than max ({MAX_MESSAGE_BYTES})"
    return EtcdError(Code.RESOURCE_EXHAUSTED, text)


def _skip_whitespace(text: str, start: int) -> int:
    whitespace = _WHITESPACE.match(text, start)
    return whitespace.end() if whitespace else start


def _reject_constant(name: str) -> object:
    raise ValueError(f"{name} is not JSON")


_DECODER = json.JSONDecoder(parse_float=Decimal, parse_constant=_reject_constant)


class _Field(NamedTuple):
    """How to parse one field of a request."""

    name: str
    read: _Reader
    oneof: str = ""  # the name of its ``oneof``, if any


def _check_depth(parsed: object, remaining_depth: int = _MAX_DEPTH) -> None:
    """Raise ValueError if the message is nested too deeply for other members to parse."""
    if remaining_depth == 0:
        raise ValueError(f"it is nested too deep: the limit is {_MAX_DEPTH} levels of messages")
    if isinstance(parsed, dict):
        for value in parsed.values():
            _check_depth(value, remaining_depth - 1)
    elif isinstance(parsed, list):
        for value in parsed:  # a list does not add a level
            _check_depth(value, remaining_depth)


def _parse_fields(fields: dict[str, _Field], parsed: Any) -> dict[str, Any]:  # noqa: ANN401 - any JSON
    """Convert a JSON object to keyword arguments for a message's constructor."""
    if type(parsed) is not dict:
        raise ValueError("it is not an object")
    values = {}
    oneofs = set()
    for name, value in parsed.items():
        field = fields.get(name)
        if field is None or value is None:
            continue
        if field.oneof:
            if field.oneof in oneofs:
                raise ValueError(f"{name} and another {field.oneof} exclude each other")
            oneofs.add(field.oneof)
        try:
            values[field.name] = field.read(value)
        except ValueError as error:
            raise ValueError(f"{name}: {error}") from None
    return values


_fields_by_message: dict[Descriptor, dict[str, _Field]] = {}


def _message_fields(descriptor: Descriptor) -> dict[str, _Field]:
    """Return a message's fields, keyed by both their ``snake_case`` and ``camelCase`` names."""
    fields = _fields_by_message.get(descriptor)
    if fields is None:
        # cache it first, because transactions are recursive
        fields = _fields_by_message[descriptor] = {}
        for field in descriptor.fields:
            oneof = field.containing_oneof.name if field.containing_oneof else ""
            entry = _Field(field.name, _field_reader(field), oneof)
            fields[field.name] = fields[field.json_name] = entry
    return fields


def _field_reader(field: FieldDescriptor) -> _Reader:
    read = _value_reader(field)
    if not is_repeated(field):
        return read

    def read_all(parsed: Any) -> list[Any]:  # noqa: ANN401 - any JSON
        if type(parsed) is not list:
            raise ValueError("it is not a list")
        if len(parsed) > MAX_OPERATIONS and field.full_name.startswith("etcdserverpb.TxnRequest."):
            raise server_error(Code.INVALID_ARGUMENT, "too many operations in txn request")
        return [read(each) for each in parsed]

    return read_all


def _value_reader(field: FieldDescriptor) -> _Reader:
    if field.message_type is not None:
        fields = _message_fields(field.message_type)
        return lambda parsed: _parse_fields(fields, parsed)
    if field.enum_type is not None:
        return _enum_reader(field.enum_type)
    if field.name.endswith("revision") or field.name == "rev":
        return _read_revision
    readers: dict[int, _Reader] = {
        FieldDescriptor.TYPE_BYTES: _read_bytes,
        FieldDescriptor.TYPE_STRING: _read_string,
        FieldDescriptor.TYPE_BOOL: _read_bool,
    }
    return readers.get(field.type, _read_number)


def _read_bytes(parsed: Any) -> bytes:  # noqa: ANN401 - any JSON
    if type(parsed) is not str:
        raise ValueError(_NO_BASE64)
    try:
        return a2b_base64(parsed, strict_mode=True)
    except ValueError:  # etcd also accepts URL-safe, unpadded and line-wrapped base64
        normalized = re.sub(r"[\r\n]|=+$", "", parsed).translate(_URL_SAFE)
    try:
        return a2b_base64(normalized + "=" * (-len(normalized) % 4), strict_mode=True)
    except ValueError:
        raise ValueError(_NO_BASE64) from None


_NO_BASE64 = "it is not base64, as `printf hello | base64` prints it"
_URL_SAFE = str.maketrans("-_", "+/")


def _read_string(parsed: Any) -> str:  # noqa: ANN401 - any JSON
    if type(parsed) is not str:
        raise ValueError("it is not text")
    return parsed


def _read_bool(parsed: Any) -> bool:  # noqa: ANN401 - any JSON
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


def _read_revision(parsed: Any) -> int:  # noqa: ANN401 - any JSON
    if type(parsed) is Decimal:
        check_not_rounded(parsed)
    return _read_number(parsed)


def _enum_reader(enum: EnumDescriptor) -> _Reader:
    numbers = {name: value.number for name, value in enum.values_by_name.items()}

    def read(parsed: Any) -> int:  # noqa: ANN401 - any JSON
        if type(parsed) is not str:
            return _read_number(parsed)
        if parsed not in numbers:
            raise ValueError(f"{parsed[:20]} is none of {', '.join(numbers)}")
        return numbers[parsed]

    return read
