"""Finds the servers that a shell script keeps from a SIGTERM.

A shell runs a trap only after its foreground command has exited (POSIX, Shell Command Language,
"Signals and Error Handling"). A script with a trap therefore neither exits nor passes the signal on
while its server runs in the foreground. A server in the background is left to its script, which may
stop it later, or in another way.

The standard input tells the two apart, because a shell gives a background job a read-only
``/dev/null`` ("Asynchronous Lists"). The script itself must not have that input, which is what
``has_null_input`` is for. Without ``/proc``, nothing is found.
"""

from __future__ import annotations

import contextlib
import os
import signal
import stat
from pathlib import Path
from typing import NamedTuple

from anchor.agent.runner.reaper import child_lister, read_proc, status_of

_SHELLS = {b"sh", b"ash", b"bash", b"dash", b"ksh", b"mksh", b"zsh"}


class _Input(NamedTuple):
    path: Path
    is_writable: bool


_BACKGROUND_INPUT = _Input(Path(os.devnull), is_writable=False)


class ForegroundCommand(NamedTuple):
    """A process and the shell that waits for it, by their IDs."""

    process: str
    shell: str

    def terminate(self) -> None:
        """Send SIGTERM, unless the process or its shell has exited."""
        if status_of(self.process).get(b"PPid") == [self.shell.encode()]:
            with contextlib.suppress(ProcessLookupError, PermissionError):
                os.kill(int(self.process), signal.SIGTERM)


def has_null_input() -> bool:
    """Return whether our input is that of a background job, as it also is under systemd."""
    return _input_of("self") == _BACKGROUND_INPUT


def foreground_commands(command: int) -> list[ForegroundCommand]:
    """Return what delays the traps of a script and of the scripts in it, the outermost first."""
    if status_of("self").get(b"Pid") != [b"%d" % os.getpid()]:
        return []  # /proc is missing, or belongs to another PID namespace.
    children_of, found, pending = child_lister(), [], [str(command)]
    while pending:
        if _is_shell_with_trap(shell := pending.pop(0)):
            children = children_of(shell)
            found += [ForegroundCommand(each, shell) for each in _in_foreground(shell, children)]
            pending += children
    return found


def _is_shell_with_trap(process: str) -> bool:
    program = read_proc(f"/proc/{process}/cmdline").partition(b"\0")[0]
    status = status_of(process)
    masks = [*status.get(b"SigCgt", []), *status.get(b"SigIgn", [])]
    survives = any(int(mask, 16) & 1 << (signal.SIGTERM - 1) for mask in masks)
    return survives and program.rpartition(b"/")[2] in _SHELLS


def _in_foreground(shell: str, children: list[str]) -> list[str]:
    """Prefer the head of a pipeline, so that a ``tee`` still gets the server's last output."""
    inputs, own = {each: _input_of(each) for each in children}, _input_of(shell)
    if heads := [each for each in children if inputs[each] == own]:
        return heads
    return [] if _BACKGROUND_INPUT in inputs.values() else children


def _input_of(process: str) -> _Input | None:
    link = Path(f"/proc/{process}/fd/0")
    try:
        return _Input(link.readlink(), bool(link.lstat().st_mode & stat.S_IWUSR))
    except OSError:  # It has exited, or belongs to another user.
        return None
