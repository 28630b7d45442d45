"""Summarizes ``doctor``'s searches of the keys, for the first screen of the console and dashboard.

Each topic gets a few words, so that all fit on one line of 80 columns. A topic passes only if its
search is complete and current.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from anchor.conventions.instance_states import FAILING, HEALTHY, LOST
from anchor.conventions.text import counted, joined, printable

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

RESULTS = FAIL, WARN, UNKNOWN, DENIED, PASS = "fail", "warn", "unknown", "denied", "pass"
"""From worst to best."""

_MAX_COUNT = 20  # A search may stop there.
_MAX_NAMES, _MAX_NAME_CHARACTERS = 3, 60

type _Search = Mapping[str, Any]


class _Problem(NamedTuple):
    result: str
    name: str
    state: str


def summarize(searches: Mapping[str, _Search], *, has_leader: bool) -> list[dict[str, str]]:
    """Return the topics as ``GET /applications`` lists them, the worst first."""
    topics = []
    for noun, find in ("rollout", _rollouts), ("job", _jobs), ("service", _services):
        topic = f"{noun}s"
        search = searches[topic]
        if problems := [*find(search)]:
            result, summary, detail = _describe(noun, problems)
        elif gap := _gap_of(search, has_leader=has_leader):
            result, detail = gap
            summary = f"{topic} not checked"
        elif count := search.get("without_outcome"):  # They are new, or do not report one.
            result, summary, detail = PASS, f"no {noun} failure", f"{count} without an outcome"
        else:
            result, summary, detail = PASS, f"{topic} ok", ""
        topics.append({"topic": topic, "result": result, "summary": summary, "detail": detail})
    return sorted(topics, key=lambda each: RESULTS.index(each["result"]))


def _describe(noun: str, problems: list[_Problem]) -> tuple[str, str, str]:
    """Count and name the failures, or the warnings if nothing has failed."""
    worst = [each for each in problems if each.result == FAIL] or problems
    names = sorted({each.name for each in worst})
    count = counted(len(names), noun) if len(names) < _MAX_COUNT else f"{_MAX_COUNT}+ {noun}s"
    result, _, state = worst[0]
    if any(each.state != state for each in worst):
        state = "failing" if result == FAIL else "degraded"
    shown = [printable(name, _MAX_NAME_CHARACTERS) for name in names[:_MAX_NAMES]]
    if len(names) > _MAX_NAMES:
        shown.append("others")
    return result, f"{count} {state}", joined(shown)


def _gap_of(search: _Search, *, has_leader: bool) -> tuple[str, str] | None:
    """Return why a search may have missed a problem."""
    if denied := search.get("denied"):
        return DENIED, f"you may not read all of {joined(denied)}"
    if not has_leader:
        return UNKNOWN, "the node knows no leader"
    if not search["is_current"]:
        return UNKNOWN, "the node is busy"
    if search.get("is_truncated"):
        return UNKNOWN, "there are too many keys"
    return None


def _rollouts(search: _Search) -> Iterator[_Problem]:
    for field, result, state in (
        ("failed", FAIL, "failed"),
        ("paused", WARN, "paused"),
        ("broken", WARN, "degraded"),
    ):
        yield from (_Problem(result, each["name"], state) for each in search.get(field, ()))


def _jobs(search: _Search) -> Iterator[_Problem]:
    return (_Problem(FAIL, each["name"], each["state"]) for each in search.get("problems", ()))


def _services(search: _Search) -> Iterator[_Problem]:
    for name, counts in search.get("counts", {}).items():
        if not counts[HEALTHY]:
            yield _Problem(FAIL, name, "down")
        elif counts[FAILING] or counts[LOST]:
            yield _Problem(WARN, name, "degraded")
