"""An instance's metadata in a template, which must neither break the file nor add to it.

Each instance chooses its own metadata, so a template can fail on one instance alone. It then raises
``MetadataError`` with that instance's key, and is rendered again without the instance.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from functools import partial, total_ordering, wraps
from typing import TYPE_CHECKING, Any, NoReturn

from anchor.agent.delivery.target import DeliveryError
from anchor.conventions import instances

if TYPE_CHECKING:
    from collections.abc import Callable

# ruff: noqa: ANN401 - a template can pass any value
# ruff: noqa: SLF001 - the underscores hide attributes from templates, not from this module

_SYNTAX = re.compile(r'[;{}]|\\$|".*\\')
"""It would start another directive, continue the line, or be an escape in JSON or YAML."""

_UNSAFE = "';', a brace, a line break or an escape"


class MetadataError(DeliveryError):
    """A template cannot use a part of one instance's metadata, or misses a ``member`` in it."""

    def __init__(self, origin: Origin, reason: str, member: str = "") -> None:
        super().__init__(f"the metadata {origin.name}: {reason}")
        self.key, self.name, self.member = origin.key, origin.name, member


@dataclass(frozen=True, slots=True)
class Origin:
    """The key of an instance, and a name in its metadata."""

    key: bytes
    name: str

    def mark(self, value: Any, seen: dict[int, Any] | None = None) -> Any:
        """Return a copy in which each text and mapping knows this origin."""
        if isinstance(value, str):
            text = (UnsafeText if _is_unsafe(value) else MetadataText)(value)
            text._origin = self
            return text
        seen = {} if seen is None else seen  # YAML's aliases can repeat or contain a value.
        if isinstance(value, tuple):
            return tuple(self.mark(each, seen) for each in value)
        if id(value) not in seen and isinstance(value, dict):
            members = seen[id(value)] = Metadata(self.key, self.name)
            for name, each in value.items():
                if _is_unsafe(name):
                    raise MetadataError(self, f"a member's name has {_UNSAFE}")
                members[name] = self.mark(each, seen)
        elif id(value) not in seen and isinstance(value, list | set):
            items = seen[id(value)] = []
            items += (self.mark(each, seen) for each in value)
        return seen.get(id(value), value)


def _is_unsafe(value: object) -> bool:
    return isinstance(value, str) and bool(
        _SYNTAX.search(value) or instances.NOT_TEXT.search(value)
    )


class MetadataText(str):
    """A text in the metadata that is safe to print."""

    __slots__ = ("_origin",)
    _origin: Origin

    def __getitem__(self, index: Any) -> Any:
        return self._origin.mark(super().__getitem__(index))


@total_ordering
class UnsafeText:
    """A text in the metadata that could add a directive or a line.

    It is no ``str``, so that every filter and operator that would print it has to convert it first.
    """

    __slots__ = ("_origin", "_text")
    _origin: Origin

    def __init__(self, text: str) -> None:
        self._text = text

    def _reject(self, *_: object) -> NoReturn:
        raise MetadataError(self._origin, f"it has {_UNSAFE}; quote it with to_json")

    __str__ = __repr__ = __format__ = __add__ = __radd__ = __iter__ = _reject

    def __eq__(self, other: object) -> bool:
        return bool(self._text == unguarded(other))

    def __lt__(self, other: object) -> bool:
        return bool(self._text < unguarded(other))

    def __hash__(self) -> int:
        return hash(self._text)

    def __len__(self) -> int:
        return len(self._text)

    def __contains__(self, part: object) -> bool:
        return unguarded(part) in self._text

    def __getitem__(self, index: slice) -> Any:
        return self._origin.mark(self._text[index])

    def __getattr__(self, name: str) -> Any:
        """Return a method of ``str``, such as ``split``."""
        return method_of(self, name)


def unguarded(value: Any) -> Any:
    """Return the ``str`` of an ``UnsafeText``, and any other value as it is."""
    return value._text if isinstance(value, UnsafeText) else value


def _origin_of(value: object) -> Origin | None:
    return value._origin if isinstance(value, MetadataText | UnsafeText) else None


def keeping_origin(function: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a filter, so that what it makes of metadata is metadata of the same instance."""

    @wraps(function)
    def apply(*arguments: Any, **options: Any) -> Any:
        subject = next((each for each in arguments if isinstance(each, str | UnsafeText)), None)
        origin = _origin_of(subject)
        plain = [unguarded(each) if each is subject else each for each in arguments]
        try:
            result = function(*plain, **options)
        except DeliveryError as error:
            raise error if origin is None else MetadataError(origin, str(error)) from None
        was_safe = isinstance(subject, MetadataText)
        if was_safe and _is_unsafe(result) and any(map(_is_unsafe, arguments)):
            return result  # The syntax is the template's own, as in replace(',', ';').
        return result if origin is None else origin.mark(result)

    return apply


def method_of(text: MetadataText | UnsafeText, name: str) -> Any:
    """Return a method of ``str`` whose result is metadata of the same instance."""
    return partial(keeping_origin(getattr(str, name)), text)


def error_about(value: object, reason: str) -> DeliveryError:
    """Return the error for a value that a template cannot use."""
    origin = _origin_of(value)
    return DeliveryError(reason) if origin is None else MetadataError(origin, reason)


class Metadata(dict[Any, Any]):
    """The metadata of the instance with this key, or a mapping that was parsed from ``name``."""

    def __init__(self, key: bytes, name: str = "") -> None:
        self.key, self.name = key, name
