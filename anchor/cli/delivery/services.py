"""The variables ``services`` and ``instances`` of a template, for one rendering."""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Mapping
from functools import cached_property
from typing import TYPE_CHECKING

from anchor import instances

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.cli.delivery.source import Input


class Services(Mapping[str, list[dict[str, object]]]):
    """Maps each name to its instances, and an unknown name to none.

    It parses only the services that are looked up, so that the other keys can be configuration.
    An instance lacks ``since``, so that registering it again cannot change the output.
    """

    def __init__(self, keys: Input) -> None:
        self.skipped: dict[bytes, str] = {}  # why each key that was looked at is no instance
        self._input = keys
        self._parsed: dict[str, list[dict[str, object]]] = {}

    @cached_property
    def _values(self) -> dict[str, dict[bytes, tuple[bytes, bytes]]]:
        """By service and full key, the value and the longest of the prefixes that has the key."""
        values: dict[str, dict[bytes, tuple[bytes, bytes]]] = defaultdict(dict)
        for prefix in sorted(self._input.prefixes):
            for name, value in self._input.prefixes[prefix].items():
                service = os.fsdecode((b"/" + prefix + name).split(b"/")[-2])
                values[service][prefix + name] = value, prefix
        return values

    def __getitem__(self, name: object) -> list[dict[str, object]]:
        name = str(name)
        if name not in self._parsed:
            found = []
            for key, (value, prefix) in sorted(self._values.get(name, {}).items()):
                try:
                    found.append(instances.parse(key, value, prefix))
                except ValueError as error:
                    self.skipped[key] = str(error)
            self._parsed[name] = [each.fields() for each in sorted(found, key=lambda it: it.id)]
        return self._parsed[name]

    def __contains__(self, name: object) -> bool:
        return bool(self[name])

    def __iter__(self) -> Iterator[str]:
        return (name for name in sorted(self._values) if self[name])

    def __len__(self) -> int:
        return sum(1 for _ in self)

    def __repr__(self) -> str:
        return repr(dict(self))
