"""The variables ``services`` and ``instances`` of a template, for one rendering."""

from __future__ import annotations

import os
from collections import Counter, defaultdict
from collections.abc import Mapping
from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING, Any

from anchor.agent.delivery.templates.metadata import Metadata, MetadataError, Origin
from anchor.conventions import instances

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.agent.delivery.source import Input

type _Instances = list[dict[str, Any]]
type _Render = Callable[[ServiceMap], str]

_FAILURES_BEFORE_TRIALS = 10


class ServiceMap(Mapping[str, _Instances]):
    """Maps each name to its instances, and an unknown name to none."""

    def __len__(self) -> int:
        return sum(1 for _ in self)

    def __repr__(self) -> str:
        return repr(dict(self))


class Services(ServiceMap):
    """The services that the keys describe.

    It parses only the services that are looked up, so that the other keys can be configuration.
    An instance lacks ``since``, so that registering it again cannot change the output.
    """

    def __init__(self, keys: Input) -> None:
        self.skipped: dict[bytes, str] = {}  # why each key that was looked at is no instance
        self.uncovered: set[str] = set()  # the names looked up that no prefix can have
        self._input = keys
        self._parsed: dict[str, _Instances] = {}

    def without_faulty(self, render: _Render) -> str:
        """Render these services, and leave out the instances whose metadata makes that fail.

        Each failure reveals only one instance. So that many of them do not take quadratic time,
        a name that keeps failing in a service is tried on each of its instances alone. Other
        services are not tried, because the template may need the name of only one instance there.
        """
        failures: Counter[tuple[str, str]] = Counter()
        while True:
            try:
                return render(self)
            except MetadataError as error:
                if not self._skip(error):
                    raise
                service = _service_of(error.key)
                found = self._parsed[service]
                failures[service, error.name] += 1
                if failures[service, error.name] % _FAILURES_BEFORE_TRIALS == 0:
                    for instance in found:
                        self._try_alone(render, service, instance, error.name)
                found[:] = (each for each in found if each["meta"].key not in self.skipped)

    def _try_alone(
        self, render: _Render, service: str, instance: dict[str, Any], name: str
    ) -> None:
        with suppress(Exception):  # The template may need more instances.
            try:
                render(_Trial(self, service, instance))
            except MetadataError as error:
                if (error.key, error.name) == (instance["meta"].key, name):
                    self._skip(error)

    def _skip(self, error: MetadataError) -> bool:
        """Leave an instance out, unless none has that metadata: the template may misspell it."""
        is_known = any(error.member in text for text in self._metadata.get(error.name, ()))
        if not is_known or error.key in self.skipped:
            return False
        self.skipped[error.key] = str(error)
        return True

    @cached_property
    def _metadata(self) -> dict[str, set[str]]:
        """By name, the metadata of all instances, even of a service that is not looked up."""
        texts: dict[str, set[str]] = defaultdict(set)
        for values in self._values.values():
            for key, (value, prefix) in values.items():
                with suppress(ValueError):
                    for name, text in instances.parse(key, value, prefix).meta.items():
                        texts[name].add(text)
        return texts

    @cached_property
    def _values(self) -> dict[str, dict[bytes, tuple[bytes, bytes]]]:
        """By service and full key, the value and the longest of the prefixes that has the key."""
        values: dict[str, dict[bytes, tuple[bytes, bytes]]] = defaultdict(dict)
        for prefix in sorted(self._input.prefixes):
            for name, value in self._input.prefixes[prefix].items():
                values[_service_of(prefix + name)][prefix + name] = value, prefix
        return values

    def __getitem__(self, name: object) -> _Instances:
        name = str(name)
        covering = (self._covers(prefix, name) for prefix in self._input.prefixes)
        if name not in self._values and not any(covering):
            self.uncovered.add(name)
        return self._instances_of(name)

    def _covers(self, prefix: bytes, service: str) -> bool:
        """Return whether a prefix is that of the service, or seems to be a root of services."""
        *directories, start = f"/{os.fsdecode(prefix)}".split("/")
        if directories[-1] == service:
            return True
        if not service.startswith(start):
            return False
        if f"{directories[-1]}/" == instances.PREFIX:
            return True
        keys = self._input.prefixes[prefix]
        for name in (name for name in keys if b"/" in name):
            with suppress(ValueError):
                instances.parse(prefix + name, keys[name], prefix)
                return True
        return not keys and not prefix.startswith(instances.PREFIX.encode())

    def _instances_of(self, name: str) -> _Instances:
        if name not in self._parsed:
            found = []
            for key, (value, prefix) in sorted(self._values.get(name, {}).items()):
                try:
                    instance = instances.parse(key, value, prefix)
                except ValueError as error:
                    self.skipped[key] = str(error)
                else:
                    meta = Metadata(key)
                    meta |= {n: Origin(key, n).mark(text) for n, text in instance.meta.items()}
                    found.append(instance.fields() | {"meta": meta})
            self._parsed[name] = found
        return self._parsed[name]

    def __contains__(self, name: object) -> bool:
        return bool(self._instances_of(str(name)))

    def __iter__(self) -> Iterator[str]:
        return iter([name for name in sorted(self._values) if self[name]])


class _Trial(ServiceMap):
    """The services for a quick rendering that tests one instance.

    It lists only that instance's service. A lookup of another service finds its first instance.
    """

    def __init__(self, services: Services, service: str, instance: dict[str, Any]) -> None:
        self._services, self._service, self._instance = services, service, instance

    def __getitem__(self, name: object) -> _Instances:
        if str(name) == self._service:
            return [self._instance, self._instance]  # Sorting compares only if there are two.
        return self._services[name][:1]

    def __contains__(self, name: object) -> bool:
        return name in self._services

    def __iter__(self) -> Iterator[str]:
        return iter([self._service])


def _service_of(key: bytes) -> str:
    return os.fsdecode((b"/" + key).split(b"/")[-2])
