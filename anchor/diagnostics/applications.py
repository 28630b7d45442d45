"""Summarizes ``doctor``'s searches of the keys, for the first screen of the console and dashboard.

Each topic gets a few words, so that all fit on one line of 80 columns. A topic passes only if its
search is complete and current, has found something, and has seen all of that work.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from anchor.conventions.instance_states import DOWN, PROBLEMS, verdict_of
from anchor.conventions.text import counted, joined, printable
from anchor.event_loop.yielding import yielding

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from anchor.documents.diagnostics import Topic, TopicName, TopicResult

RESULTS: Final = "fail", "warn", "unknown", "denied", "neutral", "pass"
"""From worst to best."""
DENIED: Final = "denied"
GAPS = DENIED, "limit", "busy"
"""The reasons for which a search may have missed a problem."""

_MAX_NAMES, _MAX_NAME_CHARACTERS = 3, 60
_NO_LEADER = {"leader": "the node knows no leader"}

type _Search = Mapping[str, Any]


class _Problem(NamedTuple):
    result: TopicResult
    name: str
    state: str


def summarize(searches: Mapping[str, _Search], *, has_leader: bool) -> list[Topic]:
    """Return the topics as ``GET /applications`` lists them, the worst first."""
    finders: dict[TopicName, Callable[[_Search], Iterator[_Problem]]]
    finders = {"rollouts": _rollouts, "jobs": _jobs, "services": _services}
    topics: list[Topic] = []
    for topic, find in finders.items():
        noun, search = topic.removesuffix("s"), searches[topic]
        if problems := [*yielding(find(search))]:
            result, summary, detail = _describe(noun, problems)
        elif gaps := gaps_of(search) or ({} if has_leader else _NO_LEADER):
            reason, detail = next(iter(gaps.items()))
            result, summary = DENIED if reason == DENIED else "unknown", f"{topic} not checked"
        else:
            result, summary, detail = _describe_ok(noun, search["ok"], search["total"])
        topics.append({"topic": topic, "result": result, "summary": summary, "detail": detail})
    return sorted(topics, key=lambda each: RESULTS.index(each["result"]))


def _describe(noun: str, problems: list[_Problem]) -> tuple[TopicResult, str, str]:
    """Count and name the failures, or the warnings if nothing has failed."""
    worst = [each for each in problems if each.result == "fail"] or problems
    names = sorted({each.name for each in worst})
    result, _, state = worst[0]
    if any(each.state != state for each in worst):
        state = "failing" if result == "fail" else "degraded"
    shown = [printable(name, _MAX_NAME_CHARACTERS) for name in names[:_MAX_NAMES]]
    if len(names) > _MAX_NAMES:
        shown.append("others")
    return result, f"{counted(len(names), noun)} {state}", joined(shown)


def _describe_ok(noun: str, ok: int, total: int) -> tuple[TopicResult, str, str]:
    """Count what has been seen to work. The detail says that other names were not searched."""
    scope = f"below {noun}s/"
    if not total:
        return "neutral", f"no {noun}s", scope
    if ok < total:
        return "neutral", f"{ok} of {counted(total, noun)} ok", f"no failure {scope}"
    return "pass", f"{counted(total, noun)} ok", scope


def gaps_of(search: _Search) -> dict[str, str]:
    """Return the ``GAPS`` that a search has, each with a clause for people."""
    gaps = {}
    if denied := search.get("denied"):
        gaps[DENIED] = f"you may not read all of {joined(denied)}"
    if search.get("is_truncated"):
        gaps["limit"] = "there are too many records"
    if not search.get("is_current"):
        gaps["busy"] = "the node is busy"
    return gaps


def _rollouts(search: _Search) -> Iterator[_Problem]:
    for field, state in ("failed", "failed"), ("paused", "paused"), ("broken", "degraded"):
        for each in search.get(field, ()):
            place = f" on {each['host'].partition(':')[0]}" if "host" in each else ""
            yield _Problem("fail" if field == "failed" else "warn", each["name"] + place, state)


def _jobs(search: _Search) -> Iterator[_Problem]:
    return (_Problem("fail", each["name"], each["state"]) for each in search.get("problems", ()))


def _services(search: _Search) -> Iterator[_Problem]:
    for name, counts in yielding(search.get("counts", {}).items()):
        if (verdict := verdict_of(counts)) in PROBLEMS:
            yield _Problem("fail" if verdict == DOWN else "warn", name, verdict)
