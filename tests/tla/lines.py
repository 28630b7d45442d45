"""The trace format and its translation to TLA+."""

from __future__ import annotations

import json
from collections import defaultdict
from typing import TYPE_CHECKING, NamedTuple, cast

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence


class Line(NamedTuple):
    """One step of the server ``by``."""

    by: str
    does: str
    facts: dict[str, object]

    def __str__(self) -> str:
        told = ", ".join(f"{name} {json.dumps(fact)}" for name, fact in self.facts.items())
        return f"{self.by} {self.does}" + (f": {told}" if told else "")


class Lines(list[Line]):
    """A journal in memory."""

    def __call__(self, by: str, does: str, **facts: object) -> None:
        """Append a step."""
        self.append(Line(by, does, facts))


def with_beginnings(lines: Iterable[Line]) -> Lines:
    """Insert bootstrap steps for servers that already had an entry when they first started."""
    found, known = Lines(), set()
    for line in lines:
        if line.by not in known and line.does == "start" and line.facts["entries"]:
            found(line.by, "bootstrap", entries=line.facts["entries"])
            found(line.by, "write", **line.facts)
            found(line.by, "persist", count=1)
        known.add(line.by)
        found.append(line)
    return found


class Translator:
    """Writes traces as the ``Steps`` module that ``Trace.tla`` reads."""

    def __init__(self, worlds: Sequence[Sequence[Line]]) -> None:
        self._worlds = worlds
        self._names: dict[str, str] = {}
        self._entries: dict[str, int] = {}  # entry numbers by TLA+ expression
        disks: defaultdict[str, int] = defaultdict(int)
        for disk in dict.fromkeys(line.by for lines in worlds for line in lines):
            member_id = disk.partition("/")[0]
            self._names[disk] = member_id + "'" * disks[member_id]  # n1, then n1' for its next disk
            disks[member_id] += 1

    def module(self) -> str:
        """Return the module's text."""
        worlds = [f"<<{_rows(map(self._record, lines))}>>" for lines in self._worlds]
        parts = {
            "Servers": f"{{{', '.join(map(self._name, self._names))}}}",
            "Entries": f"<<{_rows(self._entries)}>>",
            "Traces": f"<<{_rows(worlds)}>>",
        }
        definitions = (f"{name} ==\n{value}\n" for name, value in parts.items())
        return f"---- MODULE Steps ----\n{''.join(definitions)}====\n"

    def _record(self, line: Line) -> str:
        facts = {"action": line.does, "by": line.by, **line.facts}
        return f"[{', '.join(f'{name} |-> {self._fact(name, facts[name])}' for name in facts)}]"

    def _fact(self, name: str, fact: object) -> str:
        if name in {"by", "for", "of"}:
            return self._name(str(fact))
        if name == "entries":
            return f"<<{', '.join(map(self._entry, cast('list[list[object]]', fact)))}>>"
        return json.dumps(fact).upper() if isinstance(fact, bool) else json.dumps(fact)

    def _name(self, disk: str) -> str:
        return f'"{self._names.get(disk, disk)}"'

    def _entry(self, entry: list[object]) -> str:
        """Return an entry's number. Identical entries share one."""
        term, value, voters = entry
        sets = (
            f"{{{', '.join(map(self._name, each))}}}" for each in cast("list[list[str]]", voters)
        )
        written = f"[term |-> {term}, value |-> {value}, voters |-> {{{', '.join(sets)}}}]"
        return str(self._entries.setdefault(written, len(self._entries) + 1))


def _rows(parts: Iterable[str]) -> str:
    return ",\n".join(parts)
