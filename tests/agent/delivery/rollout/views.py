"""Shows a simulated rollout to the real code of a node's search, and to that of ``rollout``."""

from contextlib import nullcontext
from types import SimpleNamespace
from typing import NamedTuple

from anchor.agent.delivery.rollout.survey import Survey
from anchor.conventions.rollouts import BROKEN, CURRENT, FAILED, encode, state_of
from anchor.diagnostics.failed_rollouts import RolloutSearch
from anchor.fsm import encode_delete, encode_put
from anchor.security.permissions import prefix_range

ROOT = "rollouts/app/"
PROBLEMS = {"failed", "paused", "broken"}


class Views:
    """Copies a world's keys and records to a node, and acts as the client of ``rollout``."""

    def __init__(self, world, store):
        self._world, self._store = world, store
        self._search, self._keys, self._verdict = RolloutSearch(), {}, set()

    def verdict(self):
        """Return "ok", or the problems, or nothing during a change. Both views must agree."""
        world, before = self._world, self._keys
        records = {f"hosts/{host}": encode(each) for host, each in world.statuses.items()}
        records |= {f"attempts/{name}": encode(each) for name, each in world.attempts.items()}
        records |= {f"proven/will-{name}": encode(each) for name, each in world.wills.items()}
        records |= {f"turn/{name}": "" for name in world.queue}
        keys = {(ROOT + name).encode(): value.encode() for name, value in records.items()}
        self._keys = keys | {b"app/" + name: value for name, value in world.history[-1].items()}
        writes = [encode_put(*each) for each in sorted(self._keys.items() - before.items())]
        writes += map(encode_delete, sorted(before.keys() - self._keys.keys()))
        if writes:
            self._store.commit(*writes)
            self._verdict = self._searched()
            assert self._verdict == self._surveyed(), "the views contradict each other"
        return self._verdict

    def _searched(self):
        self._search.update(self._store, self._store.state.revision)
        found = self._search.view((prefix_range(b""),))
        return {name for name in ("ok", *PROBLEMS) if found[name]}

    def _surveyed(self):
        survey = Survey(self, ROOT.encode())
        hosts = survey.read()
        self.snapshot = survey.snapshot._replace(revision=len(self._world.history) - 1)
        if state_of(hosts) == FAILED:
            return {"failed"}
        found = {
            "ok": state_of(hosts) == CURRENT,
            "paused": survey.snapshot.pauses,
            "broken": any(each.state == BROKEN for each in hosts),
        }
        return {name for name, applies in found.items() if applies}

    def items(self, prefix, **_options):
        return _Page(
            SimpleNamespace(key=key, value=value, expires=None)
            for key, value in sorted(self._keys.items())
            if key.startswith(prefix)
        )

    keys = items

    def entry(self, key, **_options):
        return key in self._keys


class _Page(list):
    revision = 1


class Write(NamedTuple):
    """A change of the keys."""

    revision: int


class History:
    """The ``History`` of a world, without its compactions."""

    if_available = nullcontext

    def __init__(self, world):
        self._history, self.proven = world.history, world.proven.values

    def first_retained(self, revision):
        return revision

    def writes(self, since, until):
        history, revisions = self._history, range(since + 1, until + 1)
        return [Write(each) for each in revisions if history[each] != history[each - 1]]

    def first_change(self, _prefix, since, until):
        return next(iter(self.writes(since, until)), None)

    def last_change(self, _prefix, until):
        return next(reversed(self.writes(0, until)), None)
