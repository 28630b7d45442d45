"""Chooses a host's next step in a rollout. This module is pure.

Theory of operation
===================

A *version* is the content of the prefixes. It is *untried*, *proven* once it has worked on a host,
or *rejected* while the failure of an attempt is on record.

1. A host that was well makes an *attempt* with each new version. If that fails, the rollout stops,
   also for later versions that give the same content.
2. After a failure, the host that failed tries each later version first, if it is running, and
   makes the retry. Only a return to the last good version need not wait for it.
3. A host without content, or a *broken* one, applies a proven version with no attempt, so its
   failure stops no other host. It leaves an untried version to a host that is well, if one runs.
4. A host without content takes the last good version while it cannot have the newest.
5. A host that fails on the previous version too is broken. If its program has loaded the new
   version, that may be what broke it, so the failure stays. It tries once more when it is well.
6. A new template or command is a new attempt of that host. Its failure does not reject the keys,
   and only stops hosts that would replace their content with the same.
7. :mod:`anchor.agent.delivery.probation` decides about a crash after a turn. A suspect change
   *pauses* the turns, and a blamed one is a failure until its retry is due.
8. An ``exec`` that cannot start with the last good version alternates between it and the newest.
   If the newest then works, the failures of hosts that are gone are deleted, as its own would be.
9. An unhealthy host pauses the turns too (``health.py``), but not a return to keys that it kept.
   It takes other keys before the hosts that still serve. If those and its previous keys fail with
   the same error, it was broken before, so the failure does not stay.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, auto
from functools import cached_property
from typing import TYPE_CHECKING, NamedTuple

from anchor.conventions.rollouts import (
    APPLYING,
    CURRENT,
    DIED,
    FAILED,
    UNHEALTHY,
    WAITING,
    Attempt,
    Version,
    agree,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from anchor.conventions.rollouts import Status


class Action(Enum):
    """A step of a host."""

    KEEP = auto()  # It has the newest version.
    ATTEMPT = auto()  # It applies the newest version, and a failure stops the rollout.
    APPLY = auto()  # It applies the newest version, and a failure is its own.
    TAKE_LAST_GOOD = auto()
    REVERT = auto()  # It returns to its previous content.
    HOLD = auto()  # The newest version is rejected, or cannot be rendered.
    WAIT = auto()  # Another host tries the newest version first.


class Decision(NamedTuple):
    """An action, and the failure that causes it, if any."""

    action: Action
    failure: Attempt | None = None


@dataclass(frozen=True)
class Host:
    """What a host knows about itself."""

    name: str
    process: str
    setup: str
    newest: Version  # Its content is "" if it cannot be rendered.
    good: Version | None  # the last version that this process has seen work here
    is_current: bool
    has_content: bool
    is_broken: bool
    is_reverted: bool  # since its last attempt, which may be that of an earlier process
    starts_without_turn: bool
    held_by: str  # the ID of the last failure that has held it since it was current
    has_last_good_failed: bool  # at its last start

    @property
    def is_well(self) -> bool:
        """Whether the host has content that works, so that a failure would be news."""
        return self.has_content and not self.is_broken


def is_rolling_out(digests: Mapping[str, str], statuses: Sequence[Status]) -> bool:
    """Return whether a host that has content has yet to change to these keys."""
    pending = (each for each in statuses if each.revision and each.state in {WAITING, APPLYING})
    return any(each.prefixes.items() & digests.items() for each in pending)


def is_rejected(version: Version, attempts: Sequence[Attempt]) -> bool:
    """Return whether a program was seen to fail with a version, which a host's death is not."""
    failures = (each for each in attempts if each.reason != DIED)
    return any(each.has_input(version.prefixes) for each in failures)


@dataclass(frozen=True)
class Situation:
    """A host and the records of its rollout. What is expensive and rarely needed is a function."""

    host: Host
    attempts: Sequence[Attempt]
    proven: Mapping[str, Version]  # by those of the host's prefixes that have one
    statuses: Callable[[], Sequence[Status]]
    content_of: Callable[[Version], str]
    """What this host renders from an earlier version, or "" if that is lost or invalid."""
    pauses: Sequence[Attempt] = ()
    is_retry_due: bool = False  # The crash of the newest version is then not in ``attempts``.

    def decide(self) -> Decision:
        """Return the host's next step."""
        host = self.host
        if host.is_current:
            return Decision(Action.KEEP)
        action, failure = self._for_newest()
        pause = next(filter(self._is_paused_by, self.pauses), None)
        if pause and host.is_well and action is not Action.HOLD:
            action, failure = Action.WAIT, pause
        if action not in {Action.HOLD, Action.WAIT}:
            return Decision(action, failure)
        if not host.has_content:
            if host.has_last_good_failed and host.newest.content:
                return Decision(Action.APPLY, failure)
            return Decision(Action.TAKE_LAST_GOOD if self.last_good else action, failure)
        return Decision(Action.REVERT if self._must_revert else action, failure)

    def _is_paused_by(self, pause: Attempt) -> bool:
        if pause.is_health_pause and (good := self.host.good):
            is_ahead = pause.revision > good.revision and not agree(pause.prefixes, good.prefixes)
            return is_ahead and self._has_change_of(pause)
        return self._has_change_of(pause)

    def _for_newest(self) -> Decision:
        if not self.host.newest.content:
            return Decision(Action.HOLD)
        own = self.own_failure
        if stops := [each for each in self._failures if self._stops(each)]:
            may_retry = any(each is own and self._may_retry(each) for each in stops)
            first = own if own in stops else stops[0]
            return Decision(Action.ATTEMPT if may_retry else Action.HOLD, first)
        if self._needs_no_attempt():
            return Decision(Action.APPLY)
        if self._awaits_retry() or self._awaits_proof_of_other_prefixes():
            return Decision(Action.WAIT)
        if own is None:
            leader = next((each for each in self._rejections if self._is_running(each.host)), None)
            awaits_proof = (leader or self._leaves_it_to_others()) and not self._is_proven
            if awaits_proof or self._yields_to_unhealthy_host():
                return Decision(Action.WAIT, leader)
        return Decision(Action.ATTEMPT)

    @cached_property
    def _failures(self) -> list[Attempt]:
        """Those that concern this host. An attempt with its name is of a process that has ended."""
        prefixes = self.host.newest.prefixes.keys()
        others = [each for each in self.attempts if each.error and each.host != self.host.name]
        own = [each for each in self.attempts if each.host == self.host.name]
        return [
            *(each for each in own if not self._is_revived(each)),
            *(each for each in others if not prefixes.isdisjoint(each.changed or each.prefixes)),
        ]

    @property
    def _rejections(self) -> list[Attempt]:
        return [each for each in self._failures if each.changed]

    @cached_property
    def own_failure(self) -> Attempt | None:
        """The host's last failure."""
        own = (each for each in self._failures if each.host == self.host.name)
        return max(own, key=lambda each: each.revision, default=None)

    @property
    def replaceable_failure(self) -> Attempt | None:
        """The host's last failure, unless it rejects what another failure names as good."""
        own = self.own_failure
        if own and any(own.has_input(each.good_prefixes) for each in self._rejections):
            return None
        return own

    @property
    def _unresolved_failure(self) -> Attempt | None:
        """The host's last failure, if the prefixes that it rejects have not changed since."""
        own, newest = self.own_failure, self.host.newest.prefixes
        if own and all(own.prefixes.get(each) == newest.get(each) for each in own.changed):
            return own
        return None

    def _is_revived(self, attempt: Attempt) -> bool:
        """Return whether a restore has brought back an attempt that this process has completed."""
        return attempt.process == self.host.process and attempt.reason == DIED

    def _stops(self, failure: Attempt) -> bool:
        host, newest = self.host, self.host.newest
        is_same_content = failure.content == newest.content
        if failure.host == host.name:
            return is_same_content and failure.setup in {host.setup, ""}
        if not failure.changed:
            return is_same_content and host.has_content
        own = self.own_failure
        if own and set(own.changed) & set(failure.changed) and not self._stops(own):
            return False  # Hosts that failed in parallel all try what is new to them.
        return is_same_content or self._has_change_of(failure)

    def _has_change_of(self, failure: Attempt) -> bool:
        """Return whether the newest keys are, for this host, as they were at the failure."""
        newest, failed = self.host.newest, Version(failure.prefixes, failure.revision)
        return failure.has_input(newest.prefixes) or self.content_of(failed) == newest.content

    def _may_retry(self, own: Attempt) -> bool:
        if self.host.has_content:
            return own.may_retry and not self._must_revert
        # A new process holds once, which lets it start from its cache instead.
        return bool(self.host.held_by) and not self.last_good

    @property
    def _must_revert(self) -> bool:
        return self.host.is_broken or (self.own_failure is not None and not self.host.is_reverted)

    def obsolete_attempts(self) -> list[Attempt]:
        """Return the records that the host deletes before it takes its step."""
        revived = [each for each in self.attempts if self._is_revived(each)]
        return revived + [each for each in self._failures if self._is_overcome(each)]

    def _is_overcome(self, failure: Attempt) -> bool:
        host = self.host
        is_same_change = failure.has_input(host.newest.prefixes)
        may_crash = failure.until and (is_same_change or failure.content == host.newest.content)
        if not host.is_current or may_crash:  # A crash comes after the trial.
            return False
        if failure.host == host.name:
            return True
        if agree(failure.prefixes, host.newest.prefixes):
            is_needed = is_same_change and host.has_last_good_failed
            return is_needed and not self._is_running(failure.host)
        if self._is_running(failure.host):
            return False
        return not self._has_change_of(failure)

    @cached_property
    def _good_versions(self) -> list[Version]:
        """The best first. A rejection outweighs the successes of other hosts."""
        before = [Version(each.good_prefixes, each.good) for each in self._rejections if each.good]
        prefixes = self.host.newest.prefixes.keys()
        return sorted(
            before or self.proven.values(),
            key=lambda each: (
                is_rejected(each, self._rejections),
                -len(prefixes & each.prefixes.keys()),
                -each.revision,
            ),
        )

    @cached_property
    def last_good(self) -> Version | None:
        """The last good version that this host can still render."""
        host, newest = self.host, self.host.newest
        versions = [*self._good_versions, *self.proven.values()]
        # The first host of its kind has no proof, but a running attempt names what it replaces.
        trials = (each for each in self.attempts if each.has_input(newest.prefixes))
        versions += [Version(each.good_prefixes, each.good) for each in trials if each.good]
        # The newest version may have failed after its proof. A cache or a retry is better then.
        has_alternative = self._unresolved_failure or not host.held_by
        if host.starts_without_turn and has_alternative and is_rejected(newest, self._rejections):
            versions = [each for each in versions if each.prefixes != newest.prefixes]
        return next((each for each in versions if self.content_of(each)), None)

    @cached_property
    def _is_proven(self) -> bool:
        newest = self.host.newest.prefixes
        if self._rejections:
            return any(v.prefixes and agree(v.prefixes, newest) for v in self._good_versions)
        if self.proven:
            return not self._unproven_prefixes
        # The first host of its kind has no proof, so it relies on the hosts of other kinds.
        return any(each.state == CURRENT and each.prefixes == newest for each in self.statuses())

    @property
    def _unproven_prefixes(self) -> set[str]:
        newest = self.host.newest.prefixes
        return {each for each, v in self.proven.items() if v.prefixes.get(each) != newest[each]}

    def may_prove(self) -> bool:
        """Return whether a host that has the newest version may record it as proven."""
        return all(map(self._is_overcome, self._rejections))

    def is_proof_due(self) -> bool:
        """Like ``may_prove``, but False if the version is on record already."""
        newest = self.host.newest.prefixes
        is_recorded = self.proven.keys() == newest.keys() and all(
            agree(each.prefixes, newest) for each in self.proven.values()
        )
        return not is_recorded and self.may_prove()

    def _needs_no_attempt(self) -> bool:
        host = self.host
        if not host.has_content:
            is_first_deployment = not (self.proven or self.attempts)
            return self._is_proven or (is_first_deployment and host.starts_without_turn)
        if host.is_broken:
            return self._is_proven
        if host.good and host.good.prefixes != host.newest.prefixes:
            return False
        return self._is_proven and any(
            each.content == host.newest.content for each in self.proven.values()
        )

    @property
    def previous(self) -> Version:
        """The version that the newest replaces. Its revision is 0 if there is none."""
        if self.host.good:
            return self.host.good
        return self.host.newest if self._is_proven else next(iter(self._good_versions), Version())

    def new_attempt(self) -> Attempt:
        """Return the record of an attempt with the newest version, without its turn's ID."""
        host, newest, good = self.host, self.host.newest, self.previous
        changed = [name for name, new in newest.prefixes.items() if good.prefixes.get(name) != new]
        if unresolved := self._unresolved_failure:
            changed = sorted({*unresolved.changed, *self._unproven_prefixes})
        return Attempt(
            host=host.name, process=host.process, setup=host.setup,
            revision=newest.revision, prefixes=newest.prefixes, content=newest.content,
            changed=changed, good=good.revision, good_prefixes=good.prefixes,
        )  # fmt: skip

    def _is_running(self, name: str) -> bool:
        return any(each.host == name for each in self.statuses())

    def _awaits_retry(self) -> bool:
        """Return whether a failure was deleted, and its host is about to try again."""
        if not self.host.held_by or self._failures:
            return False
        peers = (each for each in self.statuses() if each.host != self.host.name)
        failed = (each for each in peers if each.attempt == self.host.held_by)
        return any(each.state == FAILED and each.revision for each in failed)

    def _yields_to_unhealthy_host(self) -> bool:
        """Return whether this host serves, and one that does not is about to take the change."""
        host = self.host
        outdated = (each for each in self.pauses if not agree(each.prefixes, host.newest.prefixes))
        unhealthy = {each.process for each in outdated if each.is_health_pause}
        if not (unhealthy and host.is_well) or host.process in unhealthy:
            return False
        # A host that is paused may be waiting for this one.
        peers = (each for each in self.statuses() if each.process in unhealthy)
        return any(
            each.state in {UNHEALTHY, WAITING, APPLYING} and not each.is_paused for each in peers
        )

    def _awaits_proof_of_other_prefixes(self) -> bool:
        """Return whether this host would probably fail again, and reject innocent prefixes."""
        own = self._unresolved_failure
        if own is None or not (untried := self._unproven_prefixes - set(own.changed)):
            return False
        peers = (each for each in self._ready_peers(untried) if each.revision)
        return any(each.prefixes.keys().isdisjoint(own.changed) for each in peers)

    def _ready_peers(self, prefixes: set[str]) -> list[Status]:
        """Return the other hosts that have these prefixes, and will try the newest version."""
        excluded = {self.host.name, *(each.host for each in self.attempts if each.error)}
        peers = (each for each in self.statuses() if each.host not in excluded)
        return [each for each in peers if each.prefixes.keys() >= prefixes and self._is_due(each)]

    def _is_due(self, peer: Status) -> bool:
        if peer.state == CURRENT:
            return not agree(peer.prefixes, self.host.newest.prefixes)
        return peer.state in {WAITING, APPLYING}

    def _leaves_it_to_others(self) -> bool:
        """Return whether this host is not well, and a better one can try the newest version."""
        host = self.host
        if host.is_well:
            return False
        is_in_doubt = self._rejections or any(
            each.has_input(host.newest.prefixes) for each in self.attempts
        )
        if is_in_doubt and not host.is_broken and self.last_good:
            return True
        peers = self._ready_peers(self._unproven_prefixes or set(host.newest.prefixes))
        return any(each.revision or host.is_broken for each in peers)
