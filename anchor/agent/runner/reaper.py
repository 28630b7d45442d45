"""The reaper: the parent of one run of a command, which can stop all of the run's processes.

The reaper is a child subreaper (prctl(2)): an orphan among its descendants becomes its child, not
init's. So no process leaves the tree, whatever its group or session, and the run is over exactly
when the reaper has no children. Each run has its own reaper. If a run may leave daemons behind, its
reaper just exits, and they move to init, out of the reach of later runs.

This file runs in a new interpreter without ``site``, and imports little, to keep it small. It talks
to its owner, the process that started it, in lines on a socket:

- The owner sends ``signal NUMBER``, ``forward NUMBER`` and ``deadline TIME``. The end of the
  stream kills the run.
- The reaper sends the command's process ID, or a negated ``errno``, and later the exit code. In
  between, it sends ``exited CODE`` if the command exits before its descendants, ``leftovers NAMES``
  when it stops those, and ``killed NAMES`` before it sends SIGKILL.

Without subreapers or ``/proc``, as on macOS, only the command's process group can be stopped.
"""

# ruff: noqa: PTH115, PTH123, PTH208, SIM105 - pathlib and contextlib would add to each run's memory

from __future__ import annotations

import os
import select
import sys
import time

TYPE_CHECKING = False  # ``typing`` and ``signal`` are slow to import
if TYPE_CHECKING:
    import signal
    from collections.abc import Callable, Iterator, MutableMapping
    from typing import NoReturn
else:
    import _signal as signal

TERMINATION_SIGNALS = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT)
FORWARDED_SIGNALS = (
    *TERMINATION_SIGNALS, signal.SIGUSR1, signal.SIGUSR2, signal.SIGWINCH, signal.SIGALRM,
    *range(getattr(signal, "SIGRTMIN", signal.NSIG), signal.NSIG),
)  # fmt: skip
NEVER = float("inf")

PR_SET_PDEATHSIG, PR_SET_NAME, PR_SET_CHILD_SUBREAPER = 1, 15, 36

_NAME = b"command-reaper"
_CLOCK = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)  # the client's clock
# A logger such as ``tee`` outlives the command, and exits once it has written the last output.
_FLUSH_SECONDS = 0.5
_MAX_NAMES = 5
_POLL_SECONDS = 0.05
_WARNING_SECONDS = 5.0  # until processes that survive SIGKILL are reported

_signals_for_run: list[int] = []


def prctl(option: int, value: int | bytes) -> bool:
    """Set an attribute of this process; return False if the system cannot."""
    try:
        import ctypes  # noqa: PLC0415 - some builds of Python lack it

        argument = ctypes.c_ulong(value) if isinstance(value, int) else value
        return not ctypes.CDLL(None).prctl(option, argument, *[ctypes.c_ulong(0)] * 3)
    except ImportError, OSError, AttributeError:
        return False


def take_over_variables(environment: MutableMapping[bytes, bytes], parent: int) -> None:
    """Address systemd's sockets and watchdog to this process, if they were the parent's.

    See sd_listen_fds(3) and sd_watchdog_enabled(3).
    """
    environment.pop(b"LISTEN_PIDFDID", None)  # an optional second ID of the same process
    for name in (b"LISTEN_PID", b"WATCHDOG_PID"):
        if environment.get(name) == b"%d" % parent:
            environment[name] = b"%d" % os.getpid()


def execute(command: list[bytes], environment: dict[bytes, bytes]) -> NoReturn:
    """Replace this process with the command. Raises OSError."""
    for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores them
        signal.signal(number, signal.SIG_DFL)
    os.execvpe(command[0], command, environment)  # noqa: S606 - the user's command


def signal_group(group: int, number: int) -> bool:
    """Signal a process group; return False if it has no process that we may signal."""
    try:
        os.killpg(group, number)
    except ProcessLookupError, PermissionError:
        return False
    return True


def read_proc(path: str) -> bytes:
    """Read a file of ``/proc``, which is empty if its process is gone."""
    try:
        with open(path, "rb", buffering=0) as file:
            return file.read()
    except OSError:
        return b""


def status_of(process: str) -> dict[bytes, list[bytes]]:
    """Return the words of each line of a process's status, or nothing if it is gone."""
    lines = (line.partition(b":") for line in read_proc(f"/proc/{process}/status").splitlines())
    return {name: value.split() for name, _, value in lines}


def child_lister() -> Callable[[str], list[str]]:
    """Return a function that lists the children of a process, the youngest last."""

    def from_threads(process: str) -> list[str]:
        try:
            threads = os.listdir(f"/proc/{process}/task")
        except OSError:
            return []
        lists = (read_proc(f"/proc/{process}/task/{thread}/children") for thread in threads)
        return b" ".join(lists).decode().split()

    if os.access("/proc/thread-self/children", os.R_OK):
        return from_threads
    children: dict[str, list[str]] = {}  # The kernel lacks CONFIG_PROC_CHILDREN.
    for process in filter(str.isdigit, os.listdir("/proc")):
        for parent in read_proc(f"/proc/{process}/stat").rpartition(b")")[2].split()[1:2]:
            children.setdefault(parent.decode(), []).append(process)
    return lambda process: children.get(process, [])


class Descendants:
    """The processes of a run, as seen by their subreaper."""

    def __init__(self, command: int, *, is_subreaper: bool) -> None:
        self.exit_code: int | None = None
        """The command's, once it has been reaped."""
        self._command = command
        self._is_subreaper = is_subreaper and os.access("/proc/self/status", os.R_OK)
        # /proc may belong to an outer PID namespace, which numbers the processes differently.
        self._namespace_level = len(status_of("self").get(b"NSpid", [b""])) - 1

    def reap(self) -> bool:
        """Reap the children that have exited, and return whether any process of the run remains."""
        try:
            while (child := os.waitpid(-1, os.WNOHANG))[0]:
                if child[0] == self._command and self.exit_code is None:
                    self.exit_code = os.waitstatus_to_exitcode(child[1])
        except ChildProcessError:
            return not self._is_subreaper and signal_group(self._command, 0)
        return self._is_subreaper or self.exit_code is None or signal_group(self._command, 0)

    def names(self) -> bytes:
        """Name the command if it runs, and some of the processes that have lost their parent."""
        orphans = child_lister()(os.readlink("/proc/self")) if self._is_subreaper else []
        names = {b" ".join(status_of(process).get(b"Name", [])) for process in orphans}
        return b", ".join(sorted(names)[:_MAX_NAMES]) or b"its process group"

    def signal(self, number: int) -> None:
        """Send a signal to all processes, and continue those that are stopped.

        A nested ``lock`` forwards the signal itself, so its run is left out.
        """
        for target in set(self._targets(with_nested_runs=False)):
            _send(target, number)
            _send(target, signal.SIGCONT)

    def forward(self, number: int) -> None:
        """Send a signal to the command alone, unless it has been reaped."""
        if self.exit_code is None:
            _send(self._command, number)

    def kill(self) -> None:
        """Kill all processes, and return when none remains."""
        started_at, has_warned = time.monotonic(), False
        while self.reap():
            for target in self._targets(with_nested_runs=True):
                _send(target, signal.SIGKILL)
            if not self._is_subreaper and self.exit_code is not None:
                return  # The rest are init's children, and may remain as zombies.
            seconds = time.monotonic() - started_at
            if seconds > _WARNING_SECONDS and not has_warned:
                has_warned = True
                _write(2, b"anchor: the command has processes that cannot be killed; waiting\n")
            time.sleep(min(seconds / 10, 1.0))

    def _targets(self, *, with_nested_runs: bool) -> Iterator[int]:
        """Yield arguments for kill(2): groups where possible, because no fork escapes those.

        A process that has joined a group outside the run is signaled alone.
        """
        if not self._is_subreaper:
            has_group = self.exit_code is not None or signal_group(self._command, 0)
            yield -self._command if has_group else self._command
            return
        children_of = child_lister()
        pending = [*children_of(os.readlink("/proc/self"))]
        members = {self._command}
        while pending:
            process = pending.pop()
            status = status_of(process)
            if not status or (status[b"Name"] == [_NAME] and not with_nested_runs):
                continue
            try:
                pid = int(status.get(b"NSpid", [process.encode()])[self._namespace_level])
                members.add(pid)
                group = os.getpgid(pid)
                yield -group if group in members or _is_abandoned(group) else pid
            except OSError, IndexError:  # it has been reaped
                continue
            pending += children_of(process)


def _is_abandoned(group: int) -> bool:
    """Return whether a group has lost its leader, and is not the owner's."""
    try:
        os.getpgid(group)
    except ProcessLookupError:
        return group not in {os.getpgrp(), os.getpgid(os.getppid())}
    return False


def _send(target: int, number: int) -> None:
    try:
        os.kill(target, number)
    except ProcessLookupError, PermissionError:
        pass


def _write(descriptor: int, data: bytes) -> None:
    try:
        os.write(descriptor, data)
    except OSError:  # the reader is gone
        pass


def main(  # noqa: PLR0913, PLR0917 - one for each policy of a run
    command: list[bytes],
    environment: dict[bytes, bytes],
    deadline: float,
    grace_seconds: float,
    keeps_daemons: bool,  # noqa: FBT001 - the arguments arrive as a tuple
    inherits_descriptors: bool,  # noqa: FBT001
    is_separate: bool,  # noqa: FBT001
) -> None:
    """Run the command. The socket's descriptor is the interpreter's only argument."""
    channel, owner = int(sys.argv[1]), os.getppid()
    os.set_inheritable(channel, False)
    is_subreaper = prctl(PR_SET_CHILD_SUBREAPER, 1)
    prctl(PR_SET_NAME, _NAME)

    def forward(number: int, _frame: object) -> None:
        if is_separate and number in TERMINATION_SIGNALS:
            _signals_for_run.append(number)
        elif os.getppid() == owner:  # ``kill $PPID`` in a script means the owner
            _send(owner, number)

    for number in FORWARDED_SIGNALS:
        if signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, forward)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())  # The owner may block those that it waits for.
    if inherits_descriptors:
        take_over_variables(environment, owner)
    try:
        pid = _spawn(command, environment)
    except OSError as error:
        _write(channel, b"%d\n" % -(error.errno or 1))
        return
    os.setpgid(0, 0)  # if it was in the owner's group, for the command to inherit that
    _write(channel, b"%d\n" % pid)
    run = Descendants(pid, is_subreaper=is_subreaper)
    if not _supervise(run, channel, deadline, grace_seconds, keeps_daemons=keeps_daemons):
        _write(channel, b"killed %b\n" % run.names())
        run.kill()
    _write(channel, b"%d\n" % (run.exit_code or 0))
    while _receive(channel):  # The owner must first stop adopting orphans.
        pass


def _spawn(command: list[bytes], environment: dict[bytes, bytes]) -> int:
    """Start the command in a new process group, unless we are in the owner's. Raises OSError."""
    reaper = os.getpid()
    read_end, write_end = os.pipe()
    if not (pid := os.fork()):
        try:
            if os.getpgrp() == reaper:
                os.setpgid(0, 0)
            take_over_variables(environment, reaper)
            prctl(PR_SET_PDEATHSIG, signal.SIGKILL)  # in case the owner is killed with the reaper
            if os.getppid() == reaper:
                execute(command, environment)
        except OSError as error:
            os.write(write_end, b"%d" % (error.errno or 1))
        finally:
            os._exit(127)
    os.close(write_end)
    with open(read_end, "rb", buffering=0) as pipe:
        failure = pipe.read()
    if failure:
        os.waitpid(pid, 0)
        raise OSError(int(failure), os.strerror(int(failure)))
    return pid


def _supervise(  # noqa: C901, PLR0912 - one event loop
    run: Descendants, channel: int, deadline: float, grace_seconds: float, *, keeps_daemons: bool
) -> bool:
    """Follow the owner's requests. Return True if the run is over, False if it must be killed."""
    exits = _watch_exits()
    exited_at = flush_end = grace_end = NEVER
    terminated_at, received = -NEVER, b""
    while run.reap() and not (keeps_daemons and run.exit_code is not None):
        now = time.clock_gettime(_CLOCK)
        if run.exit_code is not None and exited_at == NEVER:
            _write(channel, b"exited %d\n" % run.exit_code)
            exited_at = now
            flush_end = now + min(_FLUSH_SECONDS, grace_seconds / 10)
            grace_end = flush_end + grace_seconds
        if now >= flush_end:
            flush_end = NEVER
            _write(channel, b"leftovers %b\n" % run.names())
            if exited_at > terminated_at + grace_seconds:  # a second SIGTERM could abort a cleanup
                run.signal(signal.SIGTERM)
        while _signals_for_run:
            keeps_daemons = False
            run.signal(_signals_for_run.pop())
        if now >= min(deadline, grace_end):
            return False
        # The timeout of select does not count the time for which the host is suspended.
        seconds = min(deadline - now, flush_end - now, 1.0 if exited_at == NEVER else _POLL_SECONDS)
        ready = select.select([channel, exits], [], [], seconds)[0]
        now = time.clock_gettime(_CLOCK)
        if exits in ready:
            os.read(exits, 4096)
        if channel in ready:
            if not (data := _receive(channel)):
                return False
            *lines, received = (received + data).split(b"\n")
            for request, value in map(bytes.split, lines):
                if request == b"deadline":
                    deadline = float(value)
                elif request == b"forward":
                    run.forward(int(value))
                else:
                    keeps_daemons = False
                    terminated_at = now if int(value) == signal.SIGTERM else terminated_at
                    run.signal(int(value))
    return True


def _watch_exits() -> int:
    """Return a descriptor that becomes readable when a child exits."""
    read_end, write_end = os.pipe()
    os.set_blocking(write_end, False)
    signal.set_wakeup_fd(write_end, warn_on_full_buffer=False)
    signal.signal(signal.SIGCHLD, lambda _number, _frame: None)
    return read_end


def _receive(channel: int) -> bytes:
    try:
        return os.read(channel, 4096)
    except ConnectionError:  # the owner died with unread data
        return b""
