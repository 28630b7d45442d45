"""The trace format and its translation to TLA+."""

from __future__ import annotations

import json
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from typing import NamedTuple, cast

NIL = "nil"


class Step(NamedTuple):
    """One step of the server ``by``."""

    by: str
    action: str
    fields: dict[str, object]

    def __str__(self) -> str:
        text = ", ".join(f"{name} {json.dumps(value)}" for name, value in self.fields.items())
        return f"{self.by} {self.action}" + (f": {text}" if text else "")


class Trace(list[Step]):
    """A journal in memory."""

    def __call__(self, by: str, action: str, **fields: object) -> None:
        """Append a step."""
        self.append(Step(by, action, fields))


def completed(steps: Iterable[Step]) -> Trace:
    """Insert the steps that no core can record."""
    return _with_storage_steps(_with_bootstrap_steps(steps))


def _with_bootstrap_steps(steps: Iterable[Step]) -> Trace:
    """Insert bootstrap steps for servers that already had an entry when they first started."""
    trace, known = Trace(), set()
    for step in steps:
        if step.by not in known and step.action == "start" and step.fields["entries"]:
            trace(step.by, "bootstrap", entries=step.fields["entries"])
            trace(step.by, "write", **step.fields)
            trace(step.by, "persist", count=1)
        known.add(step.by)
        trace.append(step)
    return trace


def _with_storage_steps(steps: Iterable[Step]) -> Trace:
    """Insert an ``apply`` step where a server first learns that a swap has taken effect.

    TLC accepts it only for a swap that was issued, and that replaces the newest record. A swap
    whose result nobody sees has no effect on any server, and is left out.
    """
    trace, stored = Trace(), []
    candidates: dict[tuple[object, ...], str] = {}  # a record's vote has no incarnation
    for step in steps:
        if "record" not in step.fields:
            trace.append(step)
            continue
        record = cast("dict[str, object]", step.fields["record"])
        vote = (record["id"], record["term"], record["vote"])
        if step.action == "ask for vote":
            candidates.setdefault(vote, step.by)
        record = record | {"vote": candidates.get(vote, record["vote"])}
        if step.action in {"observe", "confirm"} and record not in stored:
            stored.append(record)
            trace(step.by, "locate", witness=record["id"])
            if record["version"] != 1:
                trace(step.by, "apply", record=record)
        trace(step.by, step.action, record=record)
    return trace


def witness_events(steps: Iterable[Step]) -> Counter[str]:
    """Count the events in a trace that only a witness makes possible."""
    events: Counter[str] = Counter()
    holders: dict[str, list[str]] = {}  # those that each server has recorded last
    is_degraded: dict[str, bool] = {}  # by witness ID
    for by, action, fields in steps:
        match action, fields:
            case "apply", {"record": {"id": witness, "holders": new}}:
                if bool(new) != is_degraded.get(witness, False):
                    is_degraded[witness] = bool(new)
                    events["degradation" if new else "restoration"] += 1
            case "record holders", {"record": {"holders": new}}:
                holders[by] = sorted(new)
            case "serve read" | "use lease", {"servers": servers}:
                if sorted(servers) == holders.get(by):
                    events[f"{action} with holders"] += 1
            case "become leader with witness" | "commit with holders", _:
                events[action] += 1
    return events


class Translator:
    """Writes traces as the ``Steps`` module that ``Trace.tla`` reads."""

    def __init__(self, traces: Sequence[Sequence[Step]]) -> None:
        self._traces = traces
        self._names: dict[str, str] = {}
        self._entries: dict[str, int] = {}  # entry numbers by TLA+ expression
        disks: defaultdict[str, int] = defaultdict(int)
        for disk in dict.fromkeys(step.by for steps in traces for step in steps):
            member_id = disk.partition("/")[0]
            self._names[disk] = member_id + "'" * disks[member_id]  # n1, then n1' for its next disk
            disks[member_id] += 1

    def module(self) -> str:
        """Return the module's text."""
        traces = [f"<<{_rows(map(self._record, steps))}>>" for steps in self._traces]
        parts = {
            "Servers": self._set(self._names),
            "Entries": f"<<{_rows(self._entries)}>>",
            "Traces": f"<<{_rows(traces)}>>",
        }
        definitions = (f"{name} ==\n{value}\n" for name, value in parts.items())
        return f"---- MODULE Steps ----\n{''.join(definitions)}====\n"

    def _record(self, step: Step) -> str:
        return self._fields({"action": step.action, "by": step.by, **step.fields})

    def _fields(self, fields: dict[str, object]) -> str:
        return f"[{', '.join(f'{name} |-> {self._field(name, fields[name])}' for name in fields)}]"

    def _field(self, name: str, value: object) -> str:
        if name in {"by", "for", "of", "vote"}:
            return self._name(str(value or NIL))
        if name in {"holders", "servers"}:
            return self._set(cast("list[str]", value))
        if name == "record":
            return self._fields(cast("dict[str, object]", value))
        if name == "floor":
            return "<<{}, {}>>".format(*cast("list[int]", value))
        if name == "entries":
            return f"<<{', '.join(map(self._entry, cast('list[list[object]]', value)))}>>"
        return json.dumps(value).upper() if isinstance(value, bool) else json.dumps(value)

    def _name(self, disk: str) -> str:
        return f'"{self._names.get(disk, disk)}"'

    def _set(self, disks: Iterable[str]) -> str:
        return f"{{{', '.join(map(self._name, disks))}}}"

    def _entry(self, entry: list[object]) -> str:
        """Return an entry's number. Identical entries share one."""
        term, value, voters, witness, *_ = *entry, NIL
        sets = ", ".join(map(self._set, cast("list[list[str]]", voters)))
        written = (
            f'[term |-> {term}, value |-> {value}, voters |-> {{{sets}}}, witness |-> "{witness}"]'
        )
        return str(self._entries.setdefault(written, len(self._entries) + 1))


def _rows(parts: Iterable[str]) -> str:
    return ",\n".join(parts)
