"""The configuration of the blocking client."""

from __future__ import annotations

import _thread
import atexit
import inspect
import os
from functools import partial
from typing import TYPE_CHECKING, Any, Self

from anchor.client.config.callbacks import Callbacks
from anchor.client.config.follower import Follower
from anchor.client.config.mirror import Mirror
from anchor.client.config.prober import Prober
from anchor.client.config.snapshot import K
from anchor.client.config.threads import Stopped, ThreadRuntime
from anchor.client.config.view import ConfigView
from anchor.client.sync_io import run_sync

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.client.config.snapshot import ConfigSnapshot, ConfigUpdate
    from anchor.client.core.credentials import Credentials
    from anchor.client.core.operations import Operations
    from anchor.client.errors import ClientError

_open: dict[int, Config[Any]] = {}  # by ID, because a mapping is not hashable


class Config(ConfigView[K]):
    """The keys below a prefix, kept current by background threads. Call ``close``, or use ``with``.

    Any thread can read it. In a forked child it keeps itself current too.
    """

    def __init__(
        self,
        operations: Operations[Any],
        credentials: Credentials | None,
        prefix: K,
        on_change: Callable[[ConfigUpdate[K]], object] | None,
        on_error: Callable[[ClientError], object] | None,
    ) -> None:
        if inspect.iscoroutinefunction(on_change) or inspect.iscoroutinefunction(on_error):
            raise TypeError("a callback must be a function; async def needs anchor.client.aio")
        super().__init__(operations)
        self._credentials = credentials
        self._callbacks: Callbacks[K] = Callbacks(on_change, on_error)
        self._runtime = ThreadRuntime(credentials)
        self._mirror: Mirror[K] = Mirror(prefix, self._runtime)
        run_sync(Follower(operations, self._mirror).load())
        self._callbacks.start_at(self._mirror.snapshot)
        _open[id(self)] = self
        try:
            self._start(self._runtime, self._mirror)
        except BaseException:  # too many threads, or a signal: the caller will not close it
            self.close()
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"<Config of {self._mirror.prefix!r} at revision {self.revision}>"

    def wait_for(
        self, revision: int | None = None, *, timeout: float | None = None
    ) -> ConfigSnapshot[K]:
        """Wait until a revision, or the result of ``put``, is visible; return the snapshot.

        Without a revision, wait for every write that was acknowledged before this call. Raises
        ConfigTimeout after ``timeout`` seconds (by default the client's), or ``error`` if that is
        permanent.
        """
        try:
            return run_sync(self._wait_for(revision, timeout))
        except Stopped:
            raise self._mirror.closed_error() from None

    def close(self) -> None:
        """Stop the updates. The last values remain readable."""
        _open.pop(id(self), None)
        self._mirror.is_closed = True
        self._runtime.stop()

    def _current_mirror(self) -> Mirror[K]:
        return self._mirror

    def _start(self, runtime: ThreadRuntime, mirror: Mirror[K]) -> None:
        operations = self._operations.reading_through(runtime.connections, runtime.sleep)
        follower = Follower(operations, mirror)
        runtime.start("config-follower", follower.run)
        runtime.start("config-prober", Prober(operations, mirror, follower).run)
        runtime.start("config-callbacks", partial(self._callbacks.run, mirror))

    def _continue_in_child(self) -> None:
        self._runtime.abandon()
        self._runtime = ThreadRuntime(self._credentials)
        self._mirror = self._mirror.copy(self._runtime)
        # ``Thread.start`` waits, which under gevent would run the parent's greenlets within fork().
        _thread.start_new_thread(self._start, (self._runtime, self._mirror))


def close_all_of(operations: Operations[Any]) -> None:
    """Close the configurations that one client has opened."""
    for config in list(_open.values()):
        if config._operations is operations:  # noqa: SLF001 - not for applications
            config.close()


def _continue_all_in_child() -> None:
    for config in list(_open.values()):
        config._continue_in_child()  # noqa: SLF001 - not for applications


@atexit.register
def _close_all() -> None:
    """End the threads in time: one that waits in gevent can crash the interpreter's shutdown."""
    for config in list(_open.values()):
        config.close()


# Registered after the hook of ``fork_safety``, so the client's locks are reset before this runs.
os.register_at_fork(after_in_child=_continue_all_in_child)
