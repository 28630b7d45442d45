"""Gunicorn's parent process, restricted to supervising one node."""

from __future__ import annotations

import contextlib
import os
import signal
from typing import TYPE_CHECKING, NoReturn

from gunicorn.arbiter import Arbiter
from gunicorn.errors import HaltServer

from anchor.system import gc_tuning
from anchor.system.process_exit import exit_immediately

if TYPE_CHECKING:
    from gunicorn.app.base import BaseApplication


class NodeArbiter(Arbiter):  # type: ignore[misc]
    """Gunicorn's parent process. It starts one worker and never restarts it."""

    def __init__(self, app: BaseApplication) -> None:
        self._is_stopping = False
        self._survives_hangup = signal.getsignal(signal.SIGHUP) == signal.SIG_IGN
        super().__init__(app)

    def spawn_worker(self) -> int:
        """Fork a worker. In the child, this never returns."""
        parent = os.getpid()
        gc_tuning.freeze_before_fork()
        try:
            pid: int = super().spawn_worker()
        except SystemExit as exit_error:
            if os.getpid() == parent:
                raise
            exit_immediately(exit_error.code if isinstance(exit_error.code, int) else 1)
        gc_tuning.freeze_and_enable()
        return pid

    def reap_workers(self) -> None:
        """Collect the worker's exit status, if it has exited."""
        for pid in list(self.WORKERS):
            with contextlib.suppress(ChildProcessError):
                exited, status = os.waitpid(pid, os.WNOHANG)
                if not exited:
                    continue
                self.WORKERS.pop(pid).tmp.close()
                self._on_worker_exit(pid, status)

    def handle_chld(self, *signal_and_frame: object) -> None:
        """Reap the worker, but not in the middle of starting it.

        Gunicorn 23 calls this as a signal handler, and later versions from the main loop.
        """
        if signal_and_frame and not self._is_stopping:
            self.wakeup()
        else:
            self.reap_workers()

    handle_cld = handle_chld  # Gunicorn 24.0 looks for the signal's other name

    def murder_workers(self) -> None:
        """Reap the worker whenever the main loop wakes up. It is never killed for being slow."""
        self.reap_workers()

    def _on_worker_exit(self, pid: int, status: int) -> None:
        """Halt the parent if the worker exited unexpectedly."""
        if not self._is_stopping:
            code = os.WEXITSTATUS(status) if os.WIFEXITED(status) else 1
            raise HaltServer(_describe_exit(pid, status), code or 1)

    def stop(self, graceful: bool = True) -> None:  # noqa: FBT001, FBT002 - Gunicorn's signature
        """Stop the worker and wait for it."""
        self._is_stopping = True
        self.reap_workers()
        super().stop(graceful)

    def halt(self, reason: str | None = None, exit_status: int = 0) -> NoReturn:
        self._is_stopping = True
        if reason:
            self.log.critical(reason)
        self.stop()
        raise SystemExit(exit_status)

    def handle_int(self) -> None:
        """Shut down gracefully on Ctrl-C."""
        raise StopIteration

    handle_quit = handle_int

    def handle_hup(self) -> None:
        """Shut down when the terminal closes, unless started with nohup."""
        if not self._survives_hangup:
            raise StopIteration

    def handle_ttin(self) -> None:
        """Ignore the signal: the number of workers is fixed."""

    handle_ttou = handle_winch = handle_usr1 = handle_usr2 = handle_ttin


def _describe_exit(pid: int, status: int) -> str | None:
    """Describe an unexpected exit; return None if the worker has logged the reason itself."""
    if os.WIFSIGNALED(status):
        name = signal.Signals(os.WTERMSIG(status)).name
        return f"the node's process {pid} was terminated by {name}; stopping"
    if os.WEXITSTATUS(status) == 0:
        return f"the node's process {pid} exited unexpectedly; stopping"
    return None
