"""The parent of a node's process. It forwards stop signals and bounds the time of a shutdown.

After the fork, the parent replaces itself with a new interpreter that runs only this file, which
takes a quarter of the memory. The file therefore imports nothing from anchor. What the parent has
to do after a failure is a pickled function, whose modules are imported only then.

An unresponsive node is never killed: it may be paused or waiting for its disk. A slow Raft node
does not harm its cluster, but a killed one is lost to it.
"""

from __future__ import annotations

import marshal
import os
import sys

TYPE_CHECKING = False  # ``typing`` and ``signal`` would take 3 MiB
if TYPE_CHECKING:
    import signal
    from collections.abc import Callable
    from typing import NoReturn

    type OnFailure = Callable[[str, int], int]
    """Takes a message and an exit code, and returns the final exit code.

    The message is empty if the node's process has logged the reason itself.
    """
else:
    import _signal as signal

GRACEFUL_SECONDS = 4  # then the node's process is killed, so that a shutdown takes at most 5 s

# All processes of a node follow these lists, because a service manager may signal all of them.
STOP_SIGNALS = {signal.SIGTERM, signal.SIGINT, signal.SIGQUIT, signal.SIGHUP}
"""These start a graceful shutdown, except for SIGHUP after ``nohup``."""
IGNORED_SIGNALS = {
    signal.SIGUSR1, signal.SIGUSR2, signal.SIGALRM, signal.SIGWINCH, signal.SIGTTIN, signal.SIGTTOU,
}  # fmt: skip
"""Other servers reload, scale or reopen their logs on these."""
HELPER_SIGNALS = (STOP_SIGNALS | IGNORED_SIGNALS) - {signal.SIGTERM}
"""Helper processes block these. The node ends them itself, with SIGTERM, when it is done."""
SIGNALS = STOP_SIGNALS | IGNORED_SIGNALS | {signal.SIGCHLD}
"""Block these before the fork, so that none is lost while the parent starts again."""

_STATE_VARIABLE = "ANCHOR_SUPERVISOR_STATE"
_NAME_FILE = "/proc/self/comm"


def ignore_signals() -> None:
    """Ignore ``IGNORED_SIGNALS``, and discard those that are pending."""
    for number in IGNORED_SIGNALS:
        signal.signal(number, signal.SIG_IGN)


def restore_signals() -> None:
    """Undo what a helper process has inherited, before it executes a user's command."""
    for number in IGNORED_SIGNALS:
        signal.signal(number, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, HELPER_SIGNALS)


def become_supervisor(child: int, on_failure: OnFailure) -> NoReturn:
    """Supervise the child in a new interpreter, and exit when it has exited.

    ``on_failure`` may hold only built-in types: an upgrade may replace the code before it runs.
    """
    import pickle  # noqa: PLC0415 - the new interpreter needs it only after a failure
    from contextlib import suppress  # noqa: PLC0415 - as above
    from pathlib import Path  # noqa: PLC0415 - as above

    from anchor.system import interpreter  # noqa: PLC0415 - as above

    script, name = Path(__file__), ""
    with suppress(OSError, ValueError):
        name = Path(_NAME_FILE).read_text().rstrip("\n")
    # An editable installation is not on ``sys.path``.
    path = [*map(str, sys.path), str(script.parents[2])]
    flags = "-I" if sys.flags.isolated else "-P", "-S"
    # The original command is not used, but lets ``ps`` and ``pkill -f`` identify the node.
    arguments = [__file__, str(child), name, *sys.orig_argv]
    if interpreter.ensure_on_disk(__file__):
        with suppress(OSError, ValueError):
            python, command, environment, import_setup = interpreter.prepare_exec(*flags)
            state = marshal.dumps((path, import_setup, pickle.dumps(on_failure))).hex()
            os.execve(python, [*command, *arguments], {**environment, _STATE_VARIABLE: state})  # noqa: S606 - our own file
    sys.exit(_supervise(child, on_failure))  # No interpreter could be started, so this one stays.


def _supervise(child: int, on_failure: OnFailure) -> int:
    """Wait for the child and return the exit code. ``SIGNALS`` must be blocked."""
    ignore_signals()  # One that stayed pending would kill a restarted node.
    is_nohup = signal.getsignal(signal.SIGHUP) == signal.SIG_IGN
    awaited = SIGNALS - {signal.SIGHUP} if is_nohup else SIGNALS
    # Outside Linux, a SIGCHLD without a handler is discarded, so one may have been missed.
    signal.signal(signal.SIGCHLD, lambda *_: None)
    os.kill(os.getpid(), signal.SIGCHLD)
    is_stopping = False
    while True:
        number = signal.sigwait(awaited)
        if number in STOP_SIGNALS and not is_stopping:
            is_stopping = True
            os.kill(child, signal.SIGTERM)
            signal.signal(signal.SIGALRM, lambda *_: None)
            signal.alarm(GRACEFUL_SECONDS)
        elif (
            number == signal.SIGALRM and is_stopping and not signal.getitimer(signal.ITIMER_REAL)[0]
        ):
            os.kill(child, signal.SIGKILL)
            return 0  # A process that waits for its disk may take long to die.
        elif number == signal.SIGCHLD:
            exited, status = os.waitpid(child, os.WNOHANG)
            if exited:
                return 0 if is_stopping else on_failure(*_describe_exit(child, status))


def _describe_exit(child: int, status: int) -> tuple[str, int]:
    """Return the arguments of ``OnFailure`` for the wait status of an unexpected exit."""
    code = os.waitstatus_to_exitcode(status)
    if code > 0:
        return "", code
    # A standalone file has no ``Signals`` yet. Of two names, the first is the usual one: SIGABRT.
    known = [name for name in dir(signal) if name.startswith("SIG") and "_" not in name]
    names = {-getattr(signal, name): name for name in reversed(known)}
    cause = f"was terminated by {names.get(code, -code)}" if code else "exited unexpectedly"
    return f"the node's process {child} {cause}; stopping", 1


def _call_pickled(message: str, code: int) -> int:
    state = bytes.fromhex(os.environ.pop(_STATE_VARIABLE))
    path, import_setup, function = marshal.loads(state)  # noqa: S302 - written above
    exec(import_setup, {})  # noqa: S102 - as above
    sys.path[:] = path
    try:
        import pickle  # noqa: PLC0415 - see above

        on_failure: OnFailure = pickle.loads(function)  # noqa: S301 - as above
    except (ImportError, AttributeError, OSError) as error:  # anchor was removed or replaced
        import select  # noqa: PLC0415 - see above

        if select.select([], [sys.stderr], [], 1)[1]:  # Its reader may have stalled.
            sys.stderr.write(f"anchor: {message or 'the node has failed'} ({error})\n")
        return code
    return on_failure(message, code)


def _restore_name(name: str) -> None:
    """Undo the renaming by ``exec``, so that ``pkill anchor`` reaches this process too."""
    try:
        with open(_NAME_FILE, "w") as file:  # noqa: PTH123 - ``pathlib`` is large
            file.write(name)
    except OSError:  # There is no /proc.
        pass


if __name__ == "__main__":
    _restore_name(sys.argv[2])
    sys.exit(_supervise(int(sys.argv[1]), _call_pickled))
