"""Syncs a file asynchronously through Linux AIO, without a thread.

A Python thread needs the GIL to start a sync and again to report it, and with a busy event loop
that wait took longer than the disk. Since Linux 4.18, ``io_submit(2)`` can sync a file in the
background and signal an eventfd, which the event loop polls like a socket.
"""

from __future__ import annotations

import ctypes
import os
import platform
import sys
from functools import partial

# io_setup, io_destroy, io_getevents, io_submit. The C library has no wrappers for them.
_SYSCALLS = {"x86_64": (206, 207, 208, 209), "aarch64": (0, 1, 4, 2)}
_FDSYNC = 3  # IOCB_CMD_FDSYNC
_WITH_EVENT = 1  # IOCB_FLAG_RESFD


class _Request(ctypes.Structure):
    """``struct iocb`` of ``linux/aio_abi.h``."""

    _fields_ = (
        ("data", ctypes.c_uint64),
        ("key", ctypes.c_uint32),
        ("rw_flags", ctypes.c_uint32),
        ("opcode", ctypes.c_uint16),
        ("priority", ctypes.c_int16),
        ("file", ctypes.c_uint32),
        ("buffer", ctypes.c_uint64),
        ("size_bytes", ctypes.c_uint64),
        ("offset", ctypes.c_int64),
        ("reserved", ctypes.c_uint64),
        ("flags", ctypes.c_uint32),
        ("event_file", ctypes.c_uint32),
    )


class _Event(ctypes.Structure):
    """``struct io_event`` of ``linux/aio_abi.h``."""

    _fields_ = (
        ("data", ctypes.c_uint64),
        ("request", ctypes.c_uint64),
        ("result", ctypes.c_int64),
        ("result2", ctypes.c_int64),
    )


class KernelSync:
    """Syncs one file at a time. Raises OSError if AIO is unsupported or not permitted."""

    def __init__(self) -> None:
        if sys.platform != "linux" or platform.machine() not in _SYSCALLS:
            raise OSError("AIO is not supported on this platform")
        setup, destroy, get, submit = _SYSCALLS[platform.machine()]
        # PyDLL keeps the GIL: these calls take 1 µs, and reacquiring it may take much longer.
        syscall = ctypes.PyDLL(None, use_errno=True).syscall
        syscall.restype = ctypes.c_long
        context, one = ctypes.c_ulong(0), ctypes.c_long.from_param(1)
        _check_result(syscall(setup, one, ctypes.byref(context)))
        self.event_file = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
        self._request = _Request(opcode=_FDSYNC, flags=_WITH_EVENT, event_file=self.event_file)
        self._requests = ctypes.pointer(self._request)
        self._event = _Event()
        # The arguments are the same for every sync, so ctypes converts them only once.
        handle = ctypes.c_ulong.from_param(context.value)
        self._submit = partial(syscall, submit, handle, one, ctypes.byref(self._requests))
        self._get_event = partial(syscall, get, handle, one, one, ctypes.byref(self._event), None)
        self._destroy = partial(syscall, destroy, handle)

    def begin(self, file: int) -> None:
        """Start syncing the file. ``event_file`` becomes readable when the sync has finished."""
        self._request.file = file
        _check_result(self._submit())

    def end(self) -> None:
        """Collect the result of the finished sync. Raises OSError if it failed."""
        os.eventfd_read(self.event_file)
        _check_result(self._get_event())
        if self._event.result < 0:
            number = -self._event.result
            raise OSError(number, os.strerror(number))

    def close(self) -> None:
        """Wait for any running sync and release the AIO context."""
        _check_result(self._destroy())
        os.close(self.event_file)


def _check_result(result: int) -> None:
    """Raise OSError if this result of a system call means that it failed."""
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
