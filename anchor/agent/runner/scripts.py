"""Finds the servers that a shell script keeps from a SIGTERM.

A shell runs a trap only after its foreground command has exited (POSIX, Shell Command Language,
"Signals and Error Handling"). A script with a trap therefore neither exits nor passes the signal on
while its server runs in the foreground. A server in the background is left to its script, which may
stop it later, or in another way.

The standard input tells the two apart, because a shell gives a background job a read-only
``/dev/null`` ("Asynchronous Lists"). The script itself must not have that input, which is what
``has_null_input`` is for. Without ``/proc``, nothing is found.

Some background jobs have another input, such as a pipeline in Bash, and that of another user's
process may be unreadable. Many servers abort their drain at a second SIGTERM, so a command is
paused while its script can act, and gets no SIGTERM from us if the script has acted: the script's
own signal is then pending, or the shell has left the system call in which it waited. Only a trap
can have ended that wait, because the paused command cannot exit.

The call is compared with itself before the signal, so neither the architecture's numbers nor the
way in which a shell waits matter. Reading it needs ptrace access (proc_pid_syscall(5)). Without
that, the shell counts as still waiting, because its server might otherwise get no SIGTERM at all.

These rules are guesses, and each new one has harmed an ordinary script. Do not add another.
``tests/agent/runner/test_start_scripts.py`` lists the outcome for each kind of script.
"""

from __future__ import annotations

import os
import signal
import stat
import time
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from anchor.agent.runner.reaper import TERMINATION_SIGNALS, child_lister, read_proc, status_of

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping

_SHELLS = {b"sh", b"ash", b"bash", b"dash", b"ksh", b"mksh", b"zsh"}
_SETTLE_TIMEOUT_SECONDS, _POLL_SECONDS = 1.0, 0.002


class _Input(NamedTuple):
    path: Path
    is_writable: bool


_BACKGROUND_INPUT = _Input(Path(os.devnull), is_writable=False)


class _SystemCall(NamedTuple):
    number: bytes
    stack_pointer: bytes  # A trap may make the same call, but deeper in the stack.


class ForegroundCommand(NamedTuple):
    """A process and the shell that waits for it, by their IDs, and that shell's call, if known."""

    process: str
    shell: str
    wait_call: _SystemCall | None

    def pause(self) -> None:
        """Stop the process, and wait briefly until it can no longer handle a signal."""
        deadline = time.monotonic() + _SETTLE_TIMEOUT_SECONDS
        if self._signal(signal.SIGSTOP):
            while self._is_running() and time.monotonic() < deadline:
                time.sleep(_POLL_SECONDS)

    def terminate(self) -> None:
        """Send SIGTERM, unless its shell has left its wait or sent a stop signal, and continue."""
        has_left_wait = self._has_shell_left_wait()  # first, because it may take a moment
        status = status_of(self.process)
        is_signaled = _has_any(status, (b"ShdPnd",), TERMINATION_SIGNALS)
        is_orphan = status.get(b"PPid") != [self.shell.encode()]
        if not (has_left_wait or is_signaled or is_orphan):
            self._signal(signal.SIGTERM)
        self._signal(signal.SIGCONT)

    def _has_shell_left_wait(self) -> bool:
        if self.wait_call is None:
            return False
        return _blocking_call(self.shell) not in {self.wait_call, None}

    def _is_running(self) -> bool:
        return status_of(self.process).get(b"State", [b"Z"])[0] not in {b"T", b"Z"}

    def _signal(self, number: int) -> bool:
        try:
            os.kill(int(self.process), number)
        except ProcessLookupError, PermissionError:
            return False
        return True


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
            # With job control (``set -m``), each job has its own group, and a pause ends a wait.
            children = [each for each in children_of(shell) if _group(each) == _group(shell)]
            if processes := _in_foreground(shell, children):
                wait_call = _blocking_call(shell)
                found += [ForegroundCommand(each, shell, wait_call) for each in processes]
            pending += children
    return found


def _is_shell_with_trap(process: str) -> bool:
    program = read_proc(f"/proc/{process}/cmdline").partition(b"\0")[0]
    survives = _has_any(status_of(process), (b"SigCgt", b"SigIgn"), [signal.SIGTERM])
    return survives and program.rpartition(b"/")[2] in _SHELLS


def _blocking_call(process: str) -> _SystemCall | None:
    """Return the call in which a process sleeps, or None if that is unreadable or it stays busy."""
    deadline = time.monotonic() + _SETTLE_TIMEOUT_SECONDS
    while fields := read_proc(f"/proc/{process}/syscall").split():
        if fields[0].isdigit():  # otherwise "running", or -1 outside a call, as in a page fault
            return _SystemCall(fields[0], stack_pointer=fields[-2])
        if time.monotonic() >= deadline:
            break
        time.sleep(_POLL_SECONDS)
    return None


def _has_any(
    status: Mapping[bytes, list[bytes]], fields: Iterable[bytes], signals: Collection[int]
) -> bool:
    """Return whether one of these signal masks of a process contains one of the signals."""
    masks = (int(mask, 16) for field in fields for mask in status.get(field, []))
    return any(mask & 1 << (number - 1) for mask in masks for number in signals)


def _group(process: str) -> list[bytes] | None:
    return status_of(process).get(b"NSpgid")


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
