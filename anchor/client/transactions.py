"""Transactions, as Python writes them: conditions and operations on keys.

::

    lock, work = Key("lock"), Key("work")
    done = client.txn(
        if_=[lock.version == 0],
        then=[lock.put("ann"), work.put("begun")],
        else_=[lock.get()],
    )
    done.succeeded or done.results[0].entry  # who has it

Each is an object as JSON has it in ``POST /txn``, so what is read from elsewhere will do as well.
"""

from __future__ import annotations

import base64
from typing import TYPE_CHECKING, Any, NoReturn, TypeAlias

from anchor.client.core.responses import NONSENSE, json_object, not_anchor
from anchor.client.entries import Entry, bytes_of, entry_in
from anchor.frozen import frozen

if TYPE_CHECKING:
    from collections.abc import Mapping

    from anchor.client.connections import Answer

    Json: TypeAlias = Mapping[str, Any]


class Condition(dict[str, Any]):
    """What a key has to be for a transaction to do what follows ``then``."""

    def __bool__(self) -> NoReturn:
        """Refuse: the cluster decides it, not this program."""
        raise TypeError("a condition is for Client.txn(if_=[...]); it is not true or false here")


class Compared:
    """Something of a key that can be compared, by ``==``, ``!=``, ``<`` and ``>``."""

    __slots__ = ("_key", "_name")
    __hash__ = None  # type: ignore[assignment]  # it equals nothing

    def __init__(self, key: Json, name: str) -> None:
        self._key = key
        self._name = name

    def __eq__(self, other: object) -> Condition:  # type: ignore[override]
        return self._compared("=", other)

    def __ne__(self, other: object) -> Condition:  # type: ignore[override]
        return self._compared("!=", other)

    def __lt__(self, other: object) -> Condition:
        return self._compared("<", other)

    def __gt__(self, other: object) -> Condition:
        return self._compared(">", other)

    def _compared(self, relation: str, other: object) -> Condition:
        if self._name == "value" and isinstance(other, str | bytes):
            wanted, encoding = _text("encoding", other)
            return Condition({**self._key, "value": {relation: wanted}, **encoding})
        if self._name == "value" or type(other) is not int:
            raise TypeError(f"{self._name} cannot be compared to {other!r}")
        return Condition({**self._key, self._name: {relation: other}})


class Key:
    """A key of which a transaction says something.

    Its ``version``, ``value``, ``mod_index``, ``create_revision`` and ``mod_revision`` are there to
    be compared. A key that is not there has 0 in all numbers, and no value.
    """

    __slots__ = (
        "_encoding",
        "_text",
        "create_revision",
        "mod_index",
        "mod_revision",
        "value",
        "version",
    )

    def __init__(self, key: str | bytes) -> None:
        self._text, self._encoding = _text("key_encoding", key)
        itself = self._named("key")
        self.version = Compared(itself, "version")
        self.value = Compared(itself, "value")
        self.mod_index = Compared(itself, "mod_index")
        self.create_revision = Compared(itself, "create_revision")
        self.mod_revision = Compared(itself, "mod_revision")

    def unused_prefix(self) -> Condition:
        """Ask that no key begins so."""
        return Condition({**self._named("key"), "prefix": True, "version": 0})

    def put(self, value: str | bytes, *, ttl: float | None = None) -> Json:
        """Store a value under it, for ``ttl`` seconds if that is given."""
        text, encoding = _text("encoding", value)
        ends = {} if ttl is None else {"ttl": f"{ttl:.3f}s"}
        return {**self._named("put"), "value": text, **encoding, **ends}

    def delete(self) -> Json:
        """Delete it; one that is not there is fine."""
        return self._named("delete")

    def delete_prefix(self) -> Json:
        """Delete all keys that begin so."""
        return {**self._named("delete"), "prefix": True}

    def get(self) -> Json:
        """Read it: it is then the ``entry`` of the result."""
        return self._named("get")

    def _named(self, field: str) -> dict[str, Any]:
        return {field: self._text, **self._encoding}


@frozen
class Result:
    """What an operation did: the ``entry`` it read, or how many keys it ``deleted``.

    ``version`` is that of a key that was put; 0 for who may not read it.
    """

    key: bytes
    entry: Entry | None = None
    version: int = 0
    deleted: int = 0


@frozen
class Outcome:
    """What became of a transaction: whether its conditions held, and a result for each operation.

    ``revision`` is the one it made, or if it changed nothing the one it saw.
    """

    succeeded: bool
    revision: int
    results: tuple[Result, ...]


def outcome_of(answer: Answer) -> Outcome:
    """Read an answer; raises Refused ``not_anchor``."""
    told = json_object(answer)
    try:
        results = tuple(map(_result_of, told["results"]))
        return Outcome(bool(told["succeeded"]), int(told["revision"]), results)
    except NONSENSE:
        raise not_anchor(answer) from None


def _result_of(told: dict[str, Any]) -> Result:
    kind = next((each for each in ("put", "delete", "get") if each in told), "")
    key = bytes_of(told[kind], told.get("key_encoding", "utf-8"))
    if kind == "get":
        return Result(key, None if told["value"] is None else entry_in(told, key))
    return Result(key, version=told.get("version", 0), deleted=told.get("deleted", 0))


def _text(field: str, content: str | bytes) -> tuple[str, dict[str, str]]:
    """Write it as JSON can: as text, or in base64, and then ``field`` says so."""
    raw = content.encode() if isinstance(content, str) else content
    try:
        return raw.decode(), {}
    except UnicodeDecodeError:
        return base64.b64encode(raw).decode(), {field: "base64"}
