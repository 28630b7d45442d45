"""The state of a configuration: its newest snapshot, and how current that is known to be.

A watch cannot show that the mirror is current, because a node that is cut off from the leader keeps
sending progress notifications for a while. Only a linearizable read can. If one that started at
time T returned revision R, then a mirror that has reached R has every write acknowledged before T.
"""

from __future__ import annotations

import inspect
import math
import threading
from collections import deque
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Protocol

from anchor.client.clock import clock
from anchor.client.config.snapshot import EMPTY, ConfigSnapshot
from anchor.client.errors import BadCredentials, ConfigTimeout, Refused
from anchor.client.http.arguments import check_seconds, to_revision
from anchor.client.http.responses import is_transient

if TYPE_CHECKING:
    from collections.abc import Callable, Container, ItemsView, Iterator, KeysView, ValuesView

    from anchor.client.config.layers import Layers
    from anchor.client.config.snapshot import Tree
    from anchor.client.core.operations import Operations
    from anchor.client.errors import ClientError, DecryptionError, InvalidConfig

    Rejection = InvalidConfig | DecryptionError

# ``wait_for`` gives the watch this long before it requests a probe. The time then doubles.
MIN_WAIT_SECONDS, MAX_WAIT_SECONDS = 0.02, 1.0
MAX_PENDING_READS = 64


class Mirror[K: (str, bytes)]:
    """The state that the coroutines of a configuration share with its readers; thread-safe."""

    def __init__(self, layers: Layers[K], runtime: Runtime, *, has_checks: bool = False) -> None:
        self.layers: Layers[K] = layers
        self.prefix: K = layers.label
        self.snapshot: ConfigSnapshot[K] = ConfigSnapshot(self.prefix, EMPTY, 0)
        self.checked: ConfigSnapshot[K] = self.snapshot  # the newest that was accepted or rejected
        self.visible: ConfigSnapshot[K] = self.snapshot  # the newest that was accepted, decrypted
        self.rejection: Rejection | None = None  # of ``checked``
        self.is_unconfirmed = False  # whether the keys are still those of a survivor or a cache
        self._has_checks = has_checks
        self.confirmed_at = -math.inf  # ``checked`` has every write acknowledged before this
        self.error: ClientError | None = None
        self.wanted_revision: int | None = None  # the lowest one for which a probe is requested
        self.is_closed = False
        self.runtime = runtime
        self._lock = threading.Lock()
        self._pending: deque[tuple[int, float]] = deque(maxlen=MAX_PENDING_READS)

    def copy(self, runtime: Runtime) -> Mirror[K]:
        """Return a mirror with the same data, without taking a lock."""
        mirror = Mirror(self.layers, runtime, has_checks=self._has_checks)
        mirror.is_unconfirmed = self.is_unconfirmed
        mirror.confirmed_at, mirror.error = self.confirmed_at, self.error
        mirror.checked, mirror.rejection = self.checked, self.rejection
        mirror.visible = self.visible
        mirror.snapshot = self.snapshot  # read last, so that the confirmation holds for it
        mirror._expose()  # The fork may have interrupted an update.
        return mirror

    def advance(self, revision: int, tree: Tree | None = None) -> None:
        """Publish the keys at a revision, unless it is old. Without ``tree`` they are unchanged."""
        with self._lock:
            if revision > self.snapshot.revision:
                self._publish(revision, tree_of(self.snapshot) if tree is None else tree)
        self.runtime.notify()

    def rewind(self, revision: int, tree: Tree) -> None:
        """Publish the keys of a cluster that has lost the history which the mirror followed."""
        with self._lock:
            self._pending.clear()
            self._publish(revision, tree)
        self.runtime.notify()

    def start_unconfirmed(self, revision: int, tree: Tree, reason: ClientError) -> None:
        """Publish keys that no quorum has confirmed. The follower replaces them when it can."""
        self.rewind(revision, tree)
        self.is_unconfirmed, self.error = True, reason

    def record_check(
        self,
        checked: ConfigSnapshot[K],
        visible: ConfigSnapshot[K],
        rejection: Rejection | None,
    ) -> None:
        """Record the result for a snapshot, and what readers see from now on."""
        with self._lock:
            self.visible, self.rejection = visible, rejection
            self.checked = checked  # last, because a fork may interrupt this
            self._expose()
        self.runtime.notify()

    def last_check(self) -> tuple[ConfigSnapshot[K], int, Rejection | None]:
        """Return ``checked``, the last revision that was accepted, and ``rejection``."""
        with self._lock:
            return self.checked, self.visible.revision, self.rejection

    def record_read(self, revision: int, started_at: float) -> None:
        """Record a linearizable read. It confirms the mirror once that reaches the revision."""
        with self._lock:
            self._pending.append((revision, started_at))
            self._confirm()
        self.runtime.notify()

    def record_error(self, error: ClientError) -> None:
        """Record why the mirror cannot be updated. The next confirmation clears the error."""
        self.error = error
        self.runtime.notify()

    def take_wanted_revision(self) -> int | None:
        """Return and clear the request for a probe."""
        with self._lock:
            wanted, self.wanted_revision = self.wanted_revision, None
        return wanted

    def _publish(self, revision: int, tree: Tree) -> None:
        self.snapshot = ConfigSnapshot(self.prefix, tree, revision)
        self._expose()

    def _expose(self) -> None:
        """Pass the newest snapshot on to readers, unless its keys have yet to be checked."""
        if not self._has_checks or tree_of(self.snapshot) is tree_of(self.checked):
            if self.rejection is None:
                accepted = self.visible if self._has_checks else self.snapshot
                self.visible = accepted._at(self.snapshot.revision)  # noqa: SLF001 - not for applications
            self.checked = self.snapshot
        self._confirm()

    def _confirm(self) -> None:
        if self.checked.revision > self.snapshot.revision:  # It is from before a rewind.
            return
        for read in [each for each in self._pending if each[0] <= self.checked.revision]:
            self._pending.remove(read)
            self.confirmed_at = max(self.confirmed_at, read[1])
            self.error = None

    async def wait_for(self, revision: int | None, seconds: float) -> ConfigSnapshot[K]:
        """Wait for a revision, or for every write that was acknowledged before this call."""
        started_at = clock()

        def has_arrived() -> bool:
            if revision is None:
                return self.confirmed_at > started_at
            return self.checked.revision >= revision

        delay = MIN_WAIT_SECONDS
        if revision is None:
            self._request_probe(0)
        while not has_arrived():
            if self.is_closed:
                raise self.closed_error()
            if (error := self.error) is not None and _is_permanent(error):
                raise error.with_traceback(None)
            remaining = started_at + seconds - clock()
            if remaining <= 0:
                raise self._timeout(revision, seconds)
            if not await self.runtime.wait_until(
                lambda: has_arrived() or self.is_closed, min(delay, remaining)
            ):
                self._request_probe(revision or 0)
            delay = min(2 * delay, MAX_WAIT_SECONDS)
        return self._accepted(revision)

    def _accepted(self, revision: int | None) -> ConfigSnapshot[K]:
        """Return the visible snapshot. Raises InvalidConfig if it lacks this checked revision."""
        with self._lock:
            visible, rejection = self.visible, self.rejection
        if rejection:
            is_from_before_restore = visible.revision >= rejection.revision
            if revision is None or visible.revision < revision or is_from_before_restore:
                raise rejection.with_traceback(None)
        return visible

    def closed_error(self) -> RuntimeError:
        """Return the error for a wait that cannot end because the configuration is closed."""
        return RuntimeError(f"the configuration {self.prefix!r} is closed and no longer updated")

    def _request_probe(self, revision: int) -> None:
        with self._lock:
            if self.wanted_revision is None or revision < self.wanted_revision:
                self.wanted_revision = revision
        self.runtime.notify()

    def _timeout(self, revision: int | None, seconds: float) -> ConfigTimeout:
        goal = "the cluster's revision" if revision is None else f"revision {revision}"
        cause = "" if self.error is None else f": {self.error}"
        return ConfigTimeout(
            f"the configuration {self.prefix!r} is at revision {self.visible.revision} and did "
            f"not reach {goal} within {seconds:g} s{cause}"
        )


def tree_of[K: (str, bytes)](snapshot: ConfigSnapshot[K]) -> Tree:
    """Return the tree of a snapshot, which is not part of its public interface."""
    return snapshot._tree  # noqa: SLF001 - see the docstring


def secrets_of[K: (str, bytes)](snapshot: ConfigSnapshot[K]) -> Container[object]:
    """Return the names, as bytes, of the values of a snapshot that were decrypted."""
    return snapshot._secrets  # noqa: SLF001 - not for applications


def _is_permanent(error: ClientError) -> bool:
    if isinstance(error, Refused) and error.code == "future_revision":
        return False  # The cluster was replaced, and the next probe makes the follower reload.
    return isinstance(error, BadCredentials) or not is_transient(error)


STEP_KEYS = 1000
"""A loop over keys calls ``Runtime.pause`` after this many."""


class Runtime(Protocol):
    """Waiting and waking. Closing a configuration ends each wait with a BaseException."""

    def notify(self) -> None:
        """Make all calls of ``wait_until`` check their conditions."""

    async def wait_until(self, condition: Callable[[], object], seconds: float) -> bool:
        """Wait up to ``seconds``, which may be infinite; return whether the condition is true."""

    async def pause(self) -> None:
        """Let other tasks or greenlets run."""

    async def run_blocking[T](self, work: Callable[[], T]) -> T:
        """Return the result of a function that waits for a disk."""

    async def call[T](self, callback: Callable[[T], object], argument: T) -> BaseException | None:
        """Run an application's callback to its end, and return its exception, if any."""


async def sleep(runtime: Runtime, seconds: float) -> None:
    """Wait for this long, unless the configuration is closed."""
    await runtime.wait_until(lambda: False, seconds)


class _Copy(threading.local):
    """The instruction that last called ``keys`` in this thread, and the snapshot that it got.

    ``dict(config)`` and ``**config`` call ``keys`` and then look up each key, so an update between
    those calls would mix two revisions or raise KeyError. Python has no hook for copying a mapping,
    but all the calls of one copy come from the same instruction, which identifies them.
    """

    pinned: tuple[object, ConfigSnapshot[Any]] | None = None


def _calling_instruction() -> object:
    """Identify the instruction that called the caller of this function."""
    frame = inspect.currentframe()
    frame = frame and frame.f_back and frame.f_back.f_back
    return frame and (id(frame), frame.f_code, frame.f_lasti)


class ConfigView[K: (str, bytes), V = Any](Mapping[K, bytes]):
    """A mapping that reads from the newest snapshot of a mirror. Reading never waits."""

    _mirror: Mirror[K]

    def __init__(self, operations: Operations[Any]) -> None:
        self._operations = operations
        self._copy = _Copy()

    def __repr__(self) -> str:
        return f"<Config of {self._mirror.prefix!r} at revision {self._mirror.visible.revision}>"

    def _current_mirror(self) -> Mirror[K]:
        return self._mirror

    def snapshot(self) -> ConfigSnapshot[K, V]:
        """Return the current keys and values as a mapping that never changes. Nothing is copied."""
        return self._current_mirror().visible

    @property
    def value(self) -> V:
        """What ``parse`` has returned for the current snapshot, or None without ``parse``."""
        return self.snapshot().value

    @property
    def revision(self) -> int:
        """The revision up to which all changes are visible."""
        return self.snapshot().revision

    @property
    def staleness(self) -> float:
        """An upper bound, in seconds, on the age of any write that is not visible yet."""
        confirmed_at = self._current_mirror().confirmed_at
        return clock() - confirmed_at

    @property
    def error(self) -> ClientError | None:
        """Why updates are interrupted, or None if no error has occurred since they last worked."""
        mirror = self._current_mirror()
        return mirror.error or mirror.rejection

    def __getitem__(self, key: str | bytes) -> bytes:
        if (pinned := self._copy.pinned) is not None:
            if pinned[0] == _calling_instruction():
                return pinned[1][key]
            self._copy.pinned = None
        return self.snapshot()[key]

    def __iter__(self) -> Iterator[K]:
        return iter(self.snapshot())

    def __len__(self) -> int:
        return len(self.snapshot())

    def keys(self) -> KeysView[K]:
        """Return the keys of the current snapshot."""
        snapshot = self.snapshot()
        if instruction := _calling_instruction():
            self._copy.pinned = instruction, snapshot
        return snapshot.keys()

    def items(self) -> ItemsView[K, bytes]:
        """Return the items of the current snapshot."""
        return self.snapshot().items()

    def values(self) -> ValuesView[bytes]:
        """Return the values of the current snapshot."""
        return self.snapshot().values()

    async def _wait_for(self, revision: int | None, timeout: float | None) -> ConfigSnapshot[K]:
        if revision is not None:
            revision = to_revision(revision, "revision")
        if timeout is None:
            timeout = self._operations.timeout
        check_seconds(timeout, "timeout")
        return await self._current_mirror().wait_for(revision, timeout)
