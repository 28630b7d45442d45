"""The registrations and service views of the blocking client."""

from __future__ import annotations

import _thread
import atexit
import contextlib
import math
import threading
import time
from typing import TYPE_CHECKING, Any, Literal, Self

from anchor.client.clock import clock
from anchor.client.config.blocking import Config, Stopped, ThreadRuntime
from anchor.client.discovery.floor_view import BaseFloorService
from anchor.client.discovery.handles import CLOSED, BaseRegistration, BaseService, exit_reason
from anchor.client.discovery.manager import WAIT_SECONDS, RegistrationManager
from anchor.client.http.fork_safety import call_after_fork, detect_fork, reset_after_fork
from anchor.client.sync_io import Closing, run_sync, uncaught_error

if TYPE_CHECKING:
    from anchor.client.config.snapshot import ConfigUpdate
    from anchor.client.core.operations import Operations
    from anchor.client.http.credentials import Credentials

_managers: dict[tuple[Operations[Any], float], _ThreadManager] = {}


class _ThreadManager(RegistrationManager):
    runtime: ThreadRuntime

    def __init__(
        self, operations: Operations[Any], credentials: Credentials | None, ttl_seconds: float
    ) -> None:
        runtime = ThreadRuntime(credentials)
        caller = operations.caller_through(runtime.connections, runtime.sleep)
        super().__init__(caller, runtime, ttl_seconds)
        self.place = operations, ttl_seconds

    def start(self) -> None:
        try:
            self.runtime.start("registration-manager", self._keep)
            self.runtime.start("registration-callbacks", self.report)
        except BaseException:  # too many threads, or a signal
            self.stop()
            raise

    def stop(self) -> None:
        self._retire()
        self.runtime.stop()

    def forked(self) -> None:
        super().forked()
        self.runtime.abandon()

    async def _keep(self) -> None:
        try:
            await self.keep()
        finally:
            self._retire()
            self.runtime.connections.close()

    def _retire(self) -> None:
        self.is_ended = True
        if _managers.get(self.place) is self:
            _managers.pop(self.place, None)


class Registration(BaseRegistration):
    """Keeps an ``instance`` under its ``key``, in the background. Call ``close``, or use ``with``.

    Any thread can use it. A forked child neither renews nor removes the key.
    """

    def _start(self, operations: Operations[Any], credentials: Credentials | None) -> Self:
        detect_fork()
        self._operations, place = operations, (operations, self._ttl_seconds)
        try:
            while self._manager is None:
                if (manager := _managers.get(place)) is None:
                    manager = _ThreadManager(operations, credentials, self._ttl_seconds)
                    manager.add(self._state)
                    if _managers.setdefault(place, manager) is manager:
                        self._manager = manager
                        manager.start()
                elif manager.add(self._state):
                    self._manager = manager
                else:
                    time.sleep(0.001)  # It has ended, and its thread is about to remove it.
            with contextlib.suppress(Stopped):
                run_sync(self._first_attempt())
        except BaseException as error:  # a signal: the caller will not close it
            if self._manager is not None:
                self._release(exit_reason(type(error)))
            raise
        return self

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: object, *_: object) -> None:
        self._note_exit(error)
        self.close(exit_reason(kind))

    def wait_registered(self, timeout: float | None = None) -> Literal[True]:
        """Return True once the key exists, waiting by default for the client's timeout.

        After that time it raises ``error``, or else ConfigTimeout. The attempts continue.
        """
        try:
            run_sync(self._wait_registered(timeout))
        except Stopped:
            raise self._closed_error() from None
        return True

    def close(self, reason: str = CLOSED) -> None:
        """Remove the key with this message. After about 2 s that continues in the background."""
        with contextlib.suppress(Stopped):
            run_sync(self._close(reason))


def close_registrations(
    operations: Operations[Any] | None,
    reason: str,
    seconds: float = WAIT_SECONDS,
    *,
    is_crash: bool = False,
) -> None:
    """Close the registrations of one client, or of all. A key that remains will expire."""
    detect_fork()
    managers = [each for each in list(_managers.values()) if operations in {None, each.place[0]}]
    deadline = clock() + seconds
    for manager in managers:
        manager.release_all(reason, is_crash=is_crash)
    for manager in managers:
        with contextlib.suppress(Stopped):
            run_sync(manager.wait_until_ended(deadline - clock()))
        manager.stop()


@atexit.register
def _close_at_exit() -> None:
    if error := uncaught_error():
        close_registrations(None, exit_reason(type(error)), is_crash=True)
    else:
        close_registrations(None, "the process exited")


call_after_fork(_managers.clear)


class Service(BaseService[Config[bytes]], Closing):
    """A service's instances, kept current by background threads. Call ``close``, or use ``with``.

    Any thread can read it. In a forked child it keeps itself current too.
    """

    def close(self) -> None:
        """Stop the updates. The last instances remain readable."""
        self._config.close()


class FloorService(BaseFloorService[Config[bytes]], Service):
    """A ``Service`` with ``min_healthy``."""

    def __init__(self, *arguments: Any) -> None:  # noqa: ANN401 - those of the base class
        self._loading = threading.Lock()
        reset_after_fork(self)
        with contextlib.ExitStack() as on_failure, self._loading:
            super().__init__(*arguments)
            on_failure.callback(self.close)
            run_sync(self._start())
            on_failure.pop_all()

    def forked(self) -> None:
        was_loading, self._loading = self._loading.locked(), threading.Lock()
        if was_loading and self._listing is not None:  # No mirror reports that change again.
            _thread.start_new_thread(self._load_in_child, ())  # ``Thread.start`` would wait.

    def _load_in_child(self) -> None:
        self._report(None)
        # If gevent has patched the child meanwhile, a new mirror's greenlets need this thread.
        with contextlib.suppress(Stopped):
            run_sync(self._config._runtime.sleep(math.inf))  # noqa: SLF001 - not for applications

    def close(self) -> None:
        super().close()
        for mirror in list(self._mirrors.values()):
            mirror.close()

    async def _add_mirror(self, prefix: bytes, mirror: Config[bytes]) -> None:
        self._mirrors[prefix] = mirror
        if self._is_closed:  # ``close`` may have missed it.
            mirror.close()

    def _report(self, update: ConfigUpdate[bytes] | None, other: bytes | None = None) -> None:
        with self._loading, contextlib.suppress(Stopped):
            run_sync(self._refresh(update, other))
