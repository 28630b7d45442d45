"""Resets client state in a forked child.

Only the forking thread survives in the child, so a lock that another thread held would never be
released. Objects with locks or connections register here, and replace them in ``forked``.

A fork is detected by the process ID, because a server written in C, such as uWSGI, forks without
running Python's hooks. Call ``detect_fork`` before using anything that ``forked`` replaces. Hooks
call it too, so that background threads continue even in a child that has not used the client yet.
"""

from __future__ import annotations

import _thread
import contextlib
import importlib
import os
import sys
import threading
import weakref
from typing import TYPE_CHECKING, Any, Protocol

if TYPE_CHECKING:
    from collections.abc import Callable


class ForkAware(Protocol):
    """An object that resets itself in a forked child."""

    def forked(self) -> None:
        """Reset locks and shared state. Runs in the child, before any thread there uses them."""


_registered: weakref.WeakSet[ForkAware] = weakref.WeakSet()
_callbacks: list[Callable[[], None]] = []
_starters: list[threading.Lock] = []  # each is held until its function has started the threads
_reset_locks: dict[int, threading.RLock] = {}  # by process ID, because the parent's may be held
_started_pid = _finished_pid = os.getpid()  # the last processes that started and finished a reset


def reset_after_fork(owner: ForkAware) -> None:
    """Call ``owner.forked()`` in every forked child, for as long as ``owner`` is alive."""
    detect_fork()  # An earlier fork must not reset the new object.
    _registered.add(owner)


def call_after_fork(callback: Callable[[], None]) -> None:
    """Call a function in every forked child, after all objects were reset."""
    _callbacks.append(callback)


def detect_fork() -> None:
    """Reset all state if it belongs to another process. Other threads wait until that is done."""
    global _started_pid, _finished_pid  # noqa: PLW0603 - the state of the process
    if (pid := os.getpid()) == _finished_pid:
        return
    with _reset_locks.setdefault(pid, threading.RLock()):
        if pid == _started_pid:  # another thread was first, or the reset itself is the caller
            return
        _started_pid = pid
        try:
            _starters.clear()
            for owner in list(_registered):
                owner.forked()
            for callback in _callbacks:
                callback()
        finally:
            _finished_pid = pid


if hasattr(os, "register_at_fork"):  # Windows cannot fork
    os.register_at_fork(after_in_child=detect_fork)


def start_threads_later(start: Callable[[], None]) -> None:
    """Let another thread call a function that starts threads. Raises RuntimeError.

    ``Thread.start`` waits. Within fork(), that would run the parent's greenlets under gevent, and
    would run callbacks in a child that is about to call exec.
    """

    def run() -> None:
        try:
            start()
        finally:
            starter.release()

    starter = threading.Lock()
    starter.acquire()
    _thread.start_new_thread(run, ())
    _starters.append(starter)


def _prepare_for_patches(event: object) -> None:
    """Let the threads survive gevent's patches, which Gunicorn's worker applies after the fork."""
    gevent = sys.modules["gevent"]
    if isinstance(event, gevent.events.GeventWillPatchAllEvent):
        # Afterwards a starter would start greenlets, which would stop when its thread ends.
        while _starters:
            _starters.pop().acquire()
        # Each thread will create a hub, which imports these. Waiting for an import needs a hub.
        _ = gevent.config.loop, gevent.config.format_context


_uwsgi: Any = sys.modules.get("uwsgi")  # uWSGI adds it before it loads the application
_IS_UWSGI = hasattr(_uwsgi, "has_threads")


def is_uwsgi_parent() -> bool:
    """Return whether uWSGI forks its workers from this process, which should then have no threads.

    uWSGI does not reset the GIL, so a worker hangs if a thread wanted the GIL during the fork.
    """
    if not _IS_UWSGI or _uwsgi.worker_id():
        return False
    return _uwsgi.masterpid() in {0, os.getpid()}  # 0 without a master


def prepare_for_threads() -> None:
    """Call this before starting a background thread. It warns about unsafe options of uWSGI."""
    if "gevent" in sys.modules:
        with contextlib.suppress(ImportError):  # an application's tests may have replaced it
            subscribers = importlib.import_module("gevent.events").subscribers
            if _prepare_for_patches not in subscribers:
                subscribers.append(_prepare_for_patches)
    if is_uwsgi_parent():
        import warnings  # noqa: PLC0415 - only needed under uWSGI

        message = (
            "anchor is used before uWSGI forks: configurations and services update only in the "
            "workers, and a lock, a registration or wait_for here can make a worker hang; "
            "start uWSGI with --lazy-apps"
        )
        warnings.warn(message, RuntimeWarning, stacklevel=1)


def call_in_uwsgi_worker(callback: Callable[[], None]) -> None:
    """Call a function when a worker starts, unless the application replaces uWSGI's only hook."""
    if not _IS_UWSGI:
        return
    previous = getattr(_uwsgi, "post_fork_hook", None)

    def after_fork() -> None:
        callback()
        if previous is not None:
            previous()

    _uwsgi.post_fork_hook = after_fork
