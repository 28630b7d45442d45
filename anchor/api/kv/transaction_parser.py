"""Parses JSON transactions. Errors name the position of the invalid element.

- ``{"if": […], "then": […], "else": […]}`` is a transaction; each list is optional.
- ``{"key", "version": 3}`` is a comparison. ``mod_revision``, ``create_revision``, ``mod_index``
  and ``value`` work the same way.
- ``{"key", "version": {">": 3}}`` uses one of the operators ``=``, ``!=``, ``<`` and ``>``.
- ``{"key", "prefix": true, "version": 0}`` must hold for all keys with the prefix. If there are
  none, it is evaluated for a missing key.
- ``{"put", "value"}`` writes a key, which expires if ``ttl`` or ``session`` is given.
  With ``"keep_ttl": true``, the key must exist and keeps its TTL or session.
- ``{"delete"}`` deletes a key, or all keys with that prefix if ``"prefix"`` is true.
- ``{"get"}`` reads a key as of the transaction.

Keys and values are text unless ``key_encoding`` or ``encoding`` is ``base64``.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, cast

from anchor.api.http.key_json import text_to_bytes
from anchor.api.http.responses import Problem, bad_request, value_too_large
from anchor.api.http.target import key_length_error
from anchor.api.kv.expiry_parser import EXPIRY_PARAMETERS, parse_expiry_fields
from anchor.fsm import (
    MAX_OPERATIONS,
    Comparison,
    DeleteRange,
    InvalidTransactionError,
    Put,
    Range,
    Relation,
    Target,
    Transaction,
    check_transaction,
    prefix_end,
)

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.api.limits import Limits
    from anchor.fsm import Operation


_RELATIONS = {
    "=": Relation.EQUAL,
    "!=": Relation.NOT_EQUAL,
    "<": Relation.LESS,
    ">": Relation.GREATER,
}
_TARGETS = {
    "version": Target.VERSION,
    "create_revision": Target.CREATE_REVISION,
    "mod_revision": Target.MOD_REVISION,
    "mod_index": Target.MOD_INDEX,
    "value": Target.VALUE,
}
_FIELDS = {
    "put": {"put", "value", "key_encoding", "encoding", "keep_ttl", *EXPIRY_PARAMETERS},
    "delete": {"delete", "prefix", "key_encoding"},
    "get": {"get", "key_encoding"},
}
_MAX_NUMBER = 2**63 - 1
_JSON_NAMES = {"comparisons": "if", "success": "then", "failure": "else"}


class TransactionParser:
    """Parses transactions and enforces the key and value size limits."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits

    def parse(self, parsed: object) -> Transaction:
        """Convert parsed JSON to a transaction; raises Problem."""
        if not isinstance(parsed, dict):
            raise bad_request("a transaction is a JSON object with if, then and else")
        _check_fields(parsed, set(_JSON_NAMES.values()))
        comparisons = _parse_list(parsed, "if", self._parse_comparisons)
        transaction = Transaction(
            tuple(comparison for group in comparisons for comparison in group),
            tuple(_parse_list(parsed, "then", self._parse_operation)),
            tuple(_parse_list(parsed, "else", self._parse_operation)),
        )
        try:
            check_transaction(transaction)
        except InvalidTransactionError as error:
            name, *rest = error.path
            position = _JSON_NAMES[str(name)] + "".join(f"[{number}]" for number in rest)
            raise bad_request(error.reason).at(position) from None
        _check_deletions("then", transaction.success)
        _check_deletions("else", transaction.failure)
        return transaction

    def _parse_comparisons(self, fields: dict[str, object]) -> list[Comparison]:
        _check_fields(fields, {"key", "key_encoding", "encoding", "prefix", *_TARGETS})
        key = self._parse_key(fields, "key")
        range_end = prefix_end(key) if _flag(fields, "prefix") else b""
        targets = [name for name in fields if name in _TARGETS]
        if not targets:
            raise bad_request(f"there is nothing to compare: none of {', '.join(_TARGETS)}")
        return [
            self._parse_comparison(key, name, fields)._replace(range_end=range_end)
            for name in targets
        ]

    def _parse_comparison(self, key: bytes, name: str, fields: dict[str, object]) -> Comparison:
        target, relation, operand = _TARGETS[name], "=", fields[name]
        if isinstance(operand, dict):
            if len(operand) != 1 or next(iter(operand)) not in _RELATIONS:
                raise bad_request(f'"{name}" is compared by one of =, !=, < and >')
            ((relation, operand),) = operand.items()
        if target is Target.VALUE:
            if not isinstance(operand, str):
                raise bad_request('"value" is compared to text')
            value: int | bytes = text_to_bytes(operand, _encoding(fields, "encoding"))
        elif type(operand) is int and 0 <= operand <= _MAX_NUMBER:
            value = operand
        else:
            raise bad_request(f'"{name}" is compared to a whole number')
        return Comparison(key, target, _RELATIONS[relation], value)

    def _parse_operation(self, fields: dict[str, object]) -> Operation:
        kinds = [kind for kind in _FIELDS if kind in fields]
        if len(kinds) != 1:
            raise bad_request("an operation is one of put, delete and get")
        (kind,) = kinds
        _check_fields(fields, _FIELDS[kind])
        if kind == "put":
            value = fields.get("value")
            if not isinstance(value, str):
                raise bad_request('a put needs a "value", which is text')
            content = text_to_bytes(value, _encoding(fields, "encoding"))
            if len(content) > self._limits.max_value_bytes:
                raise value_too_large(self._limits.max_value_bytes)
            lifetime, keeps_lifetime = parse_expiry_fields(fields), _flag(fields, "keep_ttl")
            if lifetime and keeps_lifetime:
                raise bad_request('"keep_ttl" excludes "ttl" and "session"')
            return Put(self._parse_key(fields, "put"), content, lifetime, keeps_lifetime)
        key = self._parse_key(fields, kind)
        if kind == "get":
            return Range(key)
        return DeleteRange(key, prefix_end(key) if _flag(fields, "prefix") else b"")

    def _parse_key(self, fields: dict[str, object], name: str) -> bytes:
        if not isinstance(fields.get(name), str):
            raise bad_request(f'there is no "{name}", which is a key, as text')
        key = text_to_bytes(cast("str", fields[name]), _encoding(fields, "key_encoding"))
        if not 0 < len(key) <= self._limits.max_key_bytes:
            raise key_length_error(key, self._limits.max_key_bytes)
        return key


def _parse_list[T](
    parsed: dict[str, object], name: str, parse_element: Callable[[dict[str, object]], T]
) -> list[T]:
    """Parse each element of a list. A Problem is prefixed with the element's position."""
    elements = parsed.get(name, [])
    if not isinstance(elements, list):
        raise bad_request(f'"{name}" is not a list')
    if len(elements) > MAX_OPERATIONS:
        raise bad_request(f'"{name}" has more than {MAX_OPERATIONS} elements')
    results = []
    for number, element in enumerate(elements):
        try:
            if not isinstance(element, dict):
                raise bad_request("it is not a JSON object")
            results.append(parse_element(element))
        except Problem as problem:
            raise problem.at(f"{name}[{number}]") from None
    return results


def _check_deletions(name: str, operations: tuple[Operation, ...]) -> None:
    """Reject a repeated delete. etcd allows it, but in this API it is most likely a mistake."""
    deletions: set[DeleteRange] = set()
    for number, operation in enumerate(operations):
        if isinstance(operation, DeleteRange):
            if operation in deletions:
                reason = "another operation deletes the same keys"
                raise bad_request(reason).at(f"{name}[{number}]")
            deletions.add(operation)


def _check_fields(fields: dict[str, object], known: set[str]) -> None:
    if unknown := sorted(fields.keys() - known):
        name = json.dumps(unknown[0][:40])
        raise bad_request(f"there is no field {name}; there are {', '.join(sorted(known))}")


def _flag(fields: dict[str, object], name: str) -> bool:
    value = fields.get(name, False)
    if not isinstance(value, bool):
        raise bad_request(f'"{name}" is true or false')
    return value


def _encoding(fields: dict[str, object], name: str) -> str | None:
    value = fields.get(name)
    if value is not None and not isinstance(value, str):
        raise bad_request(f'"{name}" is utf-8 or base64')
    return value
