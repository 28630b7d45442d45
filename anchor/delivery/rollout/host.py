"""Makes the hosts of a rollout apply a change in turns, and stops a change that fails.

The keys are below ``NAME/``. The console reads them too.

``turn/ID``
    The queue of a semaphore, whose holders may apply a change.
``hosts/HOST``
    The status of a running host, on a session, as JSON: ``host``; ``state``, which is ``current``,
    ``waiting``, ``applying``, ``failed`` or ``held`` (by another host's failure); ``revision``, of
    the keys that it has applied, or 0; ``error``, or ""; ``prefixes``, a digest for each prefix of
    the keys that the state refers to; ``attempt``, the ID of the failure that stops it, or ""; and
    ``process``, a random ID.
``attempts/ID``
    A durable record of the change that is applied in the turn ``ID``, as JSON: ``host``;
    ``revision`` and ``prefixes`` of its keys; ``changed``, the prefixes that differ from the last
    good ones; ``content``, a digest of what was rendered; ``good``, the last good revision, or 0;
    and ``error``, or "". **It is a failure if it has an error, or if ``turn/ID`` does not exist.**

1. A host that gets its turn reads the attempts and then the keys, both linearizably.
2. It writes its attempt on the condition that it has the turn, and deletes it after a success. A
   host that dies therefore leaves a failure, with no assumption about time. One that only lost
   contact finishes the change, and reports the outcome when it can.
3. A failure stops the hosts that have the same input, or would get the same content as from
   that input. A write that the content does not depend on therefore releases nothing.
4. A host that a failure has stopped, or would have, deletes it once the keys have moved on, so that
   the same change can be tried again after an undo. An operator can delete it to retry at once.
5. A stopped host without any content takes the last good keys from the history. So does an ``exec``
   that starts, which needs no turn, while another host is trying the change.
6. Returning to the previous content is a reload too, and needs a turn.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from anchor.client import Key, Refused
from anchor.delivery.rollout.fleet import (
    APPLYING,
    ATTEMPTS,
    CURRENT,
    FAILED,
    HELD,
    WAITING,
    Attempt,
    Presence,
    Turn,
    encode,
    read_attempts,
    read_hosts,
)
from anchor.delivery.source import read_input
from anchor.delivery.target import DeliveryError

if TYPE_CHECKING:
    import threading
    from collections.abc import Callable, Sequence

    from anchor.client import Client, ClientError
    from anchor.client.config.blocking import Config
    from anchor.delivery.source import Input
    from anchor.delivery.target import Change, Target


class Rollout:
    """One host's part. The reconciler calls ``attach`` once, and then ``step`` from one thread."""

    def __init__(
        self, client: Client, root: bytes, host: str, limit: int, *, starts_without_turn: bool
    ) -> None:
        self._client = client
        self._root = root
        self._starts_without_turn = starts_without_turn
        self._presence = Presence(client, root, host)
        self._turn = Turn(client, root, host, limit)
        self._seen: dict[str, str] | None = None  # the digests of the last keys that were checked
        self._good: Input | None = None  # the last keys that the target was current with
        self._stopped: dict[str, str] = {}  # by a failure's ID, the content that it stopped here
        self._outcome: Attempt | None = None  # of the last turn, until it is recorded
        self._attempts: Config[bytes] | None = None
        self._is_reverted = False  # since the last attempt, which may be an earlier process's

    def attach(
        self,
        target: Target,
        applying: threading.Lock,
        wake: Callable[[], object],
        report: Callable[[ClientError], object],
    ) -> None:
        """``applying`` is held while the target is changed, and ``wake`` requests a step."""
        self._target, self._applying, self._wake = target, applying, wake
        self._presence.on_error = report

    def step(self, keys: Input) -> None:
        """Bring the target up to date, in a turn. Raises DeliveryError or ClientError."""
        self._presence.join()
        self._record_outcome()
        is_settled = keys.digests == self._seen and not self._stopped
        if is_settled and self._change_for(keys) is None:
            self._set_current(keys)
            return
        prefixes = list(keys.prefixes)
        if not self._advance(prefixes, has_turn=False):
            with self._turn.taken():
                self._advance(prefixes, has_turn=True)

    def cancel(self) -> None:
        """Begin no other change. Any thread may call this."""
        self._turn.cancel()

    def close(self) -> None:
        """Leave the queue and the list of hosts. No change may be running."""
        self._turn.leave()
        self._presence.close()
        if self._attempts is not None:
            self._attempts.close()

    def _advance(self, prefixes: Sequence[bytes], *, has_turn: bool) -> bool:
        """Act on the newest keys. Return False if the host must get a turn first."""
        is_starting = not has_turn and self._starts_without_turn and not self._target.has_content
        may_apply = has_turn or is_starting
        attempts = read_attempts(self._client, self._root)
        # An attempt with this host's name is from a process that has died.
        failures = [each for each in attempts if each.error or each.host == self._presence.host]
        keys = read_input(self._client, prefixes)
        change = self._change_for(keys)
        failure = self._check_failures(failures, keys, change)
        self._seen = keys.digests
        if change is None:
            self._set_current(keys)
            return True
        if failure is None:
            wanted: tuple[Input, Change] | None = keys, change
            if is_starting and any(self._stops(each, keys, change) for each in attempts):
                wanted = self._last_good(attempts, prefixes) or wanted
                self._wake()  # to queue for the change
        elif not may_apply and failure.host == self._presence.host and not self._is_reverted:
            return False
        else:
            wanted = None if self._target.has_content else self._last_good(failures, prefixes)
        if wanted is not None:
            self._presence.update(APPLYING if may_apply else WAITING, keys)
            if is_starting:
                self._start(*wanted)
            elif has_turn:
                self._attempt(*wanted, failures)
            else:
                return False
        if failure is not None:
            self._hold(failure, keys)
        return True

    def _change_for(self, keys: Input) -> Change | None:
        try:
            return self._target.change_for(keys)
        except DeliveryError as error:
            self._presence.update(FAILED, keys, str(error))
            raise

    def _check_failures(
        self, failures: list[Attempt], keys: Input, change: Change | None
    ) -> Attempt | None:
        """Return a failure that stops the change, and delete those that the keys have outdated."""
        stopped: dict[str, str] = {}
        for each in failures:
            if change is not None and self._stops(each, keys, change):
                stopped[each.id] = change.digest
            elif not each.has_input(keys.digests) and self._is_involved(each, keys):
                self._client.delete(self._root + ATTEMPTS + each.id.encode())
        self._stopped = stopped
        return next((each for each in failures if each.id in stopped), None)

    def _is_involved(self, failure: Attempt, keys: Input) -> bool:
        if failure.id in self._stopped or failure.host == self._presence.host:
            return True
        past = self._change_at(failure.revision, list(keys.prefixes))
        return past is not None and past[1].digest == failure.content

    def _stops(self, failure: Attempt, keys: Input, change: Change) -> bool:
        if change.digest in {failure.content, self._stopped.get(failure.id)}:
            return True
        if failure.has_input(keys.digests):
            return True
        # This host may have missed the keys that failed.
        past = self._change_at(failure.revision, list(keys.prefixes))
        if past is None:
            return False
        past_keys, past_change = past
        return failure.has_input(past_keys.digests) and past_change.digest == change.digest

    def _change_at(self, revision: int, prefixes: Sequence[bytes]) -> tuple[Input, Change] | None:
        """Return the change for earlier keys, if they are retained and give one."""
        try:
            keys = read_input(self._client, prefixes, revision)
            change = self._target.change_for(keys)
        except DeliveryError:
            return None
        except Refused as error:
            if error.code in {"compacted", "future_revision"}:  # the latter after a restore
                return None
            raise
        return None if change is None else (keys, change)

    def _last_good(
        self, failures: list[Attempt], prefixes: Sequence[bytes]
    ) -> tuple[Input, Change] | None:
        """Return the newest keys that a host has applied and that no failure stops, if retained."""
        revisions = {each.good for each in failures}
        revisions |= {each.revision for each in read_hosts(self._client, self._root)}
        for revision in sorted(revisions - {0}, reverse=True):
            past = self._change_at(revision, prefixes)
            if past and not any(self._stops(each, *past) for each in failures):
                return past
        return None

    def _start(self, keys: Input, change: Change) -> None:
        with self._applying:
            if self._turn.is_canceled:
                return
            try:
                change.apply()
            except DeliveryError as error:
                self._presence.update(FAILED, keys, str(error))
                raise
            self._set_current(keys)

    def _attempt(self, keys: Input, change: Change, failures: list[Attempt]) -> None:
        good, digests = self._good, keys.digests
        changed = [each for each in digests if not good or good.digests[each] != digests[each]]
        attempt = Attempt(
            self._turn.id, self._presence.host, keys.revision, digests, changed or list(digests),
            change.digest, good.revision if good else 0, "",
        )  # fmt: skip
        with self._applying:
            if self._turn.is_canceled:
                return
            self._is_reverted = False
            self._outcome = attempt  # If the write's outcome is unknown, the record is deleted.
            put = Key(self._root + ATTEMPTS + attempt.id.encode()).put(encode(attempt))
            if not self._client.txn([self._turn.condition], [put]).succeeded:
                raise DeliveryError("the turn expired before the change began; queueing again")
            try:
                change.apply()
            except DeliveryError as error:
                self._outcome = failure = replace(attempt, error=str(error))
                self._stopped[failure.id] = change.digest
                try:
                    self._record_outcome()  # first, because it stops the parallel hosts
                finally:
                    self._revert(failure, keys)
            try:
                # The new content may have outdated failures. They go before this host is current,
                # or they would stop an undo that follows ``rollout --wait`` at once.
                if not self._stopped:
                    self._check_failures(failures, keys, None)
            finally:
                self._set_current(keys)
            self._record_outcome()

    def _record_outcome(self) -> None:
        if (attempt := self._outcome) is not None:
            key = Key(self._root + ATTEMPTS + attempt.id.encode())
            write = key.put(encode(attempt)) if attempt.error else key.delete()
            self._client.txn([key.version != 0], [write])
            self._outcome = None

    def _hold(self, failure: Attempt, keys: Input) -> None:
        with self._applying:
            if not self._turn.is_canceled:
                self._revert(failure, keys)

    def _revert(self, failure: Attempt, keys: Input) -> None:
        """Return to the last good content, and raise DeliveryError with the reason."""
        is_own = failure.host == self._presence.host
        reason = failure.reason if is_own else f"the change failed on {failure.host}"
        try:
            self._target.revert()
            self._is_reverted = True
        except DeliveryError as error:
            reason += f"; returning to the previous content failed too: {error}"
        self._presence.update(FAILED if is_own else HELD, keys, reason, failure.id)
        if self._attempts is None:  # A failure can go without any change of the keys.
            self._attempts = self._client.config(
                self._root + ATTEMPTS,
                on_change=lambda _: self._stopped and self._wake(),
                on_error=lambda _: None,  # The source reports an outage.
            )
            self._wake()
        raise DeliveryError(f"{reason}; the rollout waits for the next change")

    def _set_current(self, keys: Input) -> None:
        if self._good is None or self._good.digests != keys.digests:
            self._presence.revision = keys.revision
        self._good = keys
        self._presence.update(CURRENT, keys)
