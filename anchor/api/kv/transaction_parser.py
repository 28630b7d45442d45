"""Parses JSON transactions. Errors name the position of the invalid element.

- ``{"if": […], "then": […], "else": […]}`` is a transaction; each list is optional.
- ``{"key", "version": 3}`` is a comparison. ``mod_revision``, ``create_revision``, ``mod_index``
  and ``value`` work the same way.
- ``{"key", "version": {">": 3}}`` uses one of the operators ``=``, ``!=``, ``<`` and ``>``.
- ``{"key", "prefix": true, "version": 0}`` must hold for all keys with the prefix. If there are
  none, it is evaluated for a missing key.
- ``{"put", "value"}`` writes a key, which expires if ``ttl`` or ``session`` is given.
- ``{"delete"}`` deletes a key, or all keys with that prefix if ``"prefix"`` is true.
- ``{"get"}`` reads a key as of the transaction.

Keys and values are text unless ``key_encoding`` or ``encoding`` is ``base64``.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, cast

from anchor.api.http.key_path import wrong_key
from anchor.api.http.responses import Problem, bad_request
from anchor.api.kv.ndjson import bytes_of
from anchor.api.kv.single_key import value_too_large
from anchor.api.kv.ttl import NAMES as ENDING_NAMES
from anchor.api.kv.ttl import ends_of_texts
from anchor.fsm import (
    MOST_OPERATIONS,
    Comparison,
    DeleteRange,
    InvalidTransactionError,
    Range,
    Relation,
    Store,
    Target,
    Transaction,
    check_transaction,
    prefix_end,
)

if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import TypeVar

    from anchor.api.limits import Limits
    from anchor.fsm import Operation

    _T = TypeVar("_T")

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
    "put": {"put", "value", "key_encoding", "encoding", *ENDING_NAMES},
    "delete": {"delete", "prefix", "key_encoding"},
    "get": {"get", "key_encoding"},
}
_NUMBER_MAX = 2**63 - 1
_NAMES = {"comparisons": "if", "success": "then", "failure": "else"}


class Reading:
    """Parses transactions and enforces the key and value size limits."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits

    def transaction_of(self, parsed: object) -> Transaction:
        """Convert parsed JSON to a transaction; raises Problem."""
        if not isinstance(parsed, dict):
            raise bad_request("a transaction is a JSON object with if, then and else")
        _check_fields(parsed, set(_NAMES.values()))
        comparisons = _each(parsed, "if", self._comparisons_of)
        transaction = Transaction(
            tuple(comparison for some in comparisons for comparison in some),
            tuple(_each(parsed, "then", self._operation_of)),
            tuple(_each(parsed, "else", self._operation_of)),
        )
        try:
            check_transaction(transaction)
        except InvalidTransactionError as error:
            name, *rest = error.place
            place = _NAMES[str(name)] + "".join(f"[{number}]" for number in rest)
            raise bad_request(f"{place}: {error.why}; nothing was done") from None
        _check_deletions("then", transaction.success)
        _check_deletions("else", transaction.failure)
        return transaction

    def _comparisons_of(self, fields: dict[str, object]) -> list[Comparison]:
        _check_fields(fields, {"key", "key_encoding", "encoding", "prefix", *_TARGETS})
        key = self._key_of(fields, "key")
        range_end = prefix_end(key) if _is_prefix(fields) else b""
        targets = [name for name in fields if name in _TARGETS]
        if not targets:
            raise bad_request(f"there is nothing to compare: none of {', '.join(_TARGETS)}")
        return [
            self._comparison_of(key, name, fields)._replace(range_end=range_end) for name in targets
        ]

    def _comparison_of(self, key: bytes, name: str, fields: dict[str, object]) -> Comparison:
        target, relation, wanted = _TARGETS[name], "=", fields[name]
        if isinstance(wanted, dict):
            if len(wanted) != 1 or next(iter(wanted)) not in _RELATIONS:
                raise bad_request(f'"{name}" is compared by one of =, !=, < and >')
            ((relation, wanted),) = wanted.items()
        if target is Target.VALUE:
            if not isinstance(wanted, str):
                raise bad_request('"value" is compared to text')
            found: int | bytes = bytes_of(wanted, _text(fields, "encoding"))
        elif type(wanted) is int and 0 <= wanted <= _NUMBER_MAX:
            found = wanted
        else:
            raise bad_request(f'"{name}" is compared to a whole number')
        return Comparison(key, target, _RELATIONS[relation], found)

    def _operation_of(self, fields: dict[str, object]) -> Operation:
        kinds = [kind for kind in _FIELDS if kind in fields]
        if len(kinds) != 1:
            raise bad_request("an operation is one of put, delete and get")
        (kind,) = kinds
        _check_fields(fields, _FIELDS[kind])
        if kind == "put":
            value = fields.get("value")
            if not isinstance(value, str):
                raise bad_request('a put needs a "value", which is text')
            content = bytes_of(value, _text(fields, "encoding"))
            if len(content) > self._limits.max_value_bytes:
                raise value_too_large(self._limits.max_value_bytes)
            return Store(self._key_of(fields, "put"), content, ends_of_texts(fields))
        key = self._key_of(fields, kind)
        if kind == "get":
            return Range(key)
        return DeleteRange(key, prefix_end(key) if _is_prefix(fields) else b"")

    def _key_of(self, fields: dict[str, object], name: str) -> bytes:
        if not isinstance(fields.get(name), str):
            raise bad_request(f'there is no "{name}", which is a key, as text')
        key = bytes_of(cast("str", fields[name]), _text(fields, "key_encoding"))
        if not 0 < len(key) <= self._limits.max_key_bytes:
            raise wrong_key(key, self._limits.max_key_bytes)
        return key


def _each(
    parsed: dict[str, object], name: str, read: Callable[[dict[str, object]], _T]
) -> list[_T]:
    """Parse each element of a list. A Problem is prefixed with the element's position."""
    elements = parsed.get(name, [])
    if not isinstance(elements, list):
        raise bad_request(f'"{name}" is not a list')
    if len(elements) > MOST_OPERATIONS:
        raise bad_request(f'"{name}" has more than {MOST_OPERATIONS} elements; nothing was done')
    found = []
    for number, element in enumerate(elements):
        try:
            if not isinstance(element, dict):
                raise bad_request("it is not a JSON object")
            found.append(read(element))
        except Problem as problem:
            detail = f"{name}[{number}]: {problem}; nothing was done"
            raise Problem(problem.status, problem.code, detail) from None
    return found


def _check_deletions(name: str, operations: tuple[Operation, ...]) -> None:
    """Reject a repeated delete. etcd allows it, but in this API it is most likely a mistake."""
    deletions: set[DeleteRange] = set()
    for number, operation in enumerate(operations):
        if isinstance(operation, DeleteRange):
            if operation in deletions:
                why = "another operation deletes the same keys; nothing was done"
                raise bad_request(f"{name}[{number}]: {why}")
            deletions.add(operation)


def _check_fields(fields: dict[str, object], known: set[str]) -> None:
    if unknown := sorted(fields.keys() - known):
        name = json.dumps(unknown[0][:40])
        raise bad_request(f"there is no field {name}; there are {', '.join(sorted(known))}")


def _is_prefix(fields: dict[str, object]) -> bool:
    is_prefix = fields.get("prefix", False)
    if not isinstance(is_prefix, bool):
        raise bad_request('"prefix" is true or false')
    return is_prefix


def _text(fields: dict[str, object], name: str) -> str | None:
    value = fields.get(name)
    if value is not None and not isinstance(value, str):
        raise bad_request(f'"{name}" is utf-8 or base64')
    return value
