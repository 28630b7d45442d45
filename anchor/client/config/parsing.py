"""Builds the argument of ``parse``, and finds the fields that it has rejected."""

from __future__ import annotations

import contextlib
import json
from itertools import accumulate, takewhile
from typing import TYPE_CHECKING, Any

from anchor.client.config.snapshot import key_like

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.client.config.snapshot import Tree


class NestingError(ValueError):
    """A key has both a value and keys below it. The message has only their names."""

    def __init__(self, parent: str, child: str) -> None:
        super().__init__(f"{parent!r} has a value, so {child!r} cannot be nested in it; delete one")
        self.fields = parent, child

    def __reduce__(self) -> tuple[object, ...]:
        return type(self), self.fields


def nested(tree: Tree, rank: Callable[[bytes], int]) -> dict[str, Any]:
    """Return the decoded values, nested at each ``/`` of their names. Raises NestingError.

    ``rank`` gives the position of a name's prefix. As with ``--typed``, a placeholder gives way to
    the keys below it, unless a later prefix may have set it to remove them.
    """
    root: dict[str, Any] = {}
    directories = {b"": root}  # by their names, with the final slash

    def directory(path: bytes, child: bytes) -> dict[str, Any]:
        if path not in directories:
            name = path[:-1]
            start = name.rfind(b"/") + 1
            if record := tree.get(name):
                value = _decoded(record[0])
                if value != {} and (value not in ("", None, []) or rank(name) > rank(child)):
                    raise NestingError(key_like("", name), key_like("", child))
            parent = directory(name[:start], child)
            directories[path] = parent[key_like("", name[start:])] = {}
        return directories[path]

    for name, (value, _, _) in tree.records():  # A name comes before those below it.
        start = name.rfind(b"/") + 1
        if value or name[start:]:  # Otherwise it is a folder of Consul.
            directory(name[:start], name)[key_like("", name[start:])] = _decoded(value)
    return root


def _decoded(value: bytes) -> object:
    """Numbers and Booleans stay text, because only the program knows that ``1.10`` is no float."""
    try:
        text = value.decode()
    except UnicodeDecodeError:
        return value
    if text.lstrip().startswith(("[", "{", '"', "null")):
        with contextlib.suppress(ValueError, RecursionError):
            return json.loads(text)
    return text


def invalid_fields(failure: BaseException, tree: Tree) -> tuple[str, ...]:
    """Return the names that an error like pydantic's has in its ``errors()``.

    The location of an error can continue inside a JSON value, which may be a secret. So it is
    cut after the last part that is in a key's name, unless the next is a missing field.
    """
    if isinstance(failure, NestingError):
        return failure.fields
    fields = []
    with contextlib.suppress(Exception):  # Any other exception may have such an attribute.
        errors = failure.errors()  # type: ignore[attr-defined]
        names = {path for name in tree for path in _paths(key_like("", name).split("/"))}
        for error in errors:
            paths = _paths([*map(str, error["loc"])])
            known = [*takewhile(names.__contains__, paths)]
            is_missing = error["type"] == "missing" and len(known) == len(paths) - 1
            fields += (paths if is_missing else known)[-1:]
    return tuple(dict.fromkeys(fields))


def _paths(parts: list[str]) -> list[str]:
    return [*accumulate(parts, "{}/{}".format)]
