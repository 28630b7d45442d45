"""The variables ``services`` and ``instances`` of a template, for one rendering.

Each instance chooses its own metadata, so a template can fail on one instance alone. It then raises
``MetadataError`` with that instance's key, and is rendered again without the instance.
"""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Mapping
from functools import cached_property
from typing import TYPE_CHECKING, Any

from anchor import instances
from anchor.cli.delivery.target import DeliveryError

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.cli.delivery.source import Input


class MetadataError(DeliveryError):
    """A template cannot use the metadata ``name`` of the instance with this key."""

    def __init__(self, key: bytes, name: str, reason: str) -> None:
        super().__init__(f"the metadata {name}: {reason}")
        self.key, self.name = key, name


class MetadataText(str):
    """A value in the metadata, which knows its instance."""

    __slots__ = ("_key", "_name")
    _key: bytes
    _name: str


def error_about(value: object, reason: str) -> DeliveryError:
    """Return the error for a value that a template cannot use."""
    if isinstance(value, MetadataText):
        return MetadataError(value._key, value._name, reason)  # noqa: SLF001 - hidden from templates
    return DeliveryError(reason)


class Metadata(dict[str, MetadataText]):
    """The metadata of the instance with this key."""

    def __init__(self, key: bytes, meta: Mapping[str, str]) -> None:
        self.key = key
        for name, text in meta.items():
            self[name] = value = MetadataText(text)
            value._key, value._name = key, name  # noqa: SLF001 - as above


class Services(Mapping[str, list[dict[str, Any]]]):
    """Maps each name to its instances, and an unknown name to none.

    It parses only the services that are looked up, so that the other keys can be configuration.
    An instance lacks ``since``, so that registering it again cannot change the output.
    """

    def __init__(self, keys: Input) -> None:
        self.skipped: dict[bytes, str] = {}  # why each key that was looked at is no instance
        self._input = keys
        self._parsed: dict[str, list[dict[str, Any]]] = {}
        self._names: set[str] = set()  # in the metadata of any parsed instance

    def skip(self, error: MetadataError) -> bool:
        """Leave an instance out, unless none has that metadata: the template may misspell it."""
        if error.name not in self._names or error.key in self.skipped:
            return False
        self.skipped[error.key] = str(error)
        for found in self._parsed.values():
            found[:] = (each for each in found if each["meta"].key != error.key)
        return True

    @cached_property
    def _values(self) -> dict[str, dict[bytes, tuple[bytes, bytes]]]:
        """By service and full key, the value and the longest of the prefixes that has the key."""
        values: dict[str, dict[bytes, tuple[bytes, bytes]]] = defaultdict(dict)
        for prefix in sorted(self._input.prefixes):
            for name, value in self._input.prefixes[prefix].items():
                service = os.fsdecode((b"/" + prefix + name).split(b"/")[-2])
                values[service][prefix + name] = value, prefix
        return values

    def __getitem__(self, name: object) -> list[dict[str, Any]]:
        name = str(name)
        if name not in self._parsed:
            found = []
            for key, (value, prefix) in sorted(self._values.get(name, {}).items()):
                try:
                    instance = instances.parse(key, value, prefix)
                except ValueError as error:
                    self.skipped[key] = str(error)
                else:
                    found.append(instance.fields() | {"meta": Metadata(key, instance.meta)})
                    self._names.update(instance.meta)
            self._parsed[name] = found
        return self._parsed[name]

    def __contains__(self, name: object) -> bool:
        return bool(self[name])

    def __iter__(self) -> Iterator[str]:
        return iter([name for name in sorted(self._values) if self[name]])  # ``skip`` needs all

    def __len__(self) -> int:
        return sum(1 for _ in self)

    def __repr__(self) -> str:
        return repr(dict(self))
