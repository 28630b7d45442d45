"""Runs three real members and their client in turns, so that a workload repeats.

The work of a request depends on how many others share its batch, and thus on every delay. Here only
one process runs at a time: each member gets one iteration of its event loop, and then the client
runs until it waits. The members' clocks advance only with their turns (``shims/lockstep.c``), so
neither the machine's load nor the counting changes a batch or fires a timer.
"""

from __future__ import annotations

import io
import os
import socket
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from tests.benchmarks.counts.member import sitecustomize
from tests.support.cluster.processes import RESPONSE_SECONDS
from tests.support.cluster.shims import compile_shim

SHIM_SYSTEM_CALLS = "ppoll", "preadv2", "pwritev2"
_POLL_SECONDS = 0.0001


def command_prefix(directory: Path) -> list[str]:
    """Return the command that runs a member which can join. Its files go to ``directory``."""
    return [
        "env",
        f"LD_PRELOAD={compile_shim('lockstep', directory)}",
        f"PYTHONPATH={Path(sitecustomize.__file__).parent}",
        "PYTHONHASHSEED=0",
        f"{sitecustomize.DIRECTORY_VARIABLE}={directory}",
    ]


class Scheduler:
    """Gives the members their turns. They are suspended between two calls of its methods."""

    def __init__(self, members: Sequence[socket.socket], thread: ThreadPoolExecutor) -> None:
        self._members, self._thread = members, thread
        thread_id = thread.submit(threading.get_native_id).result()
        self._clients = f"/proc/self/task/{thread_id}/children"

    def run[T](self, function: Callable[..., T], *arguments: object) -> T:
        """Run the members during this call. The processes that it starts are the clients."""
        call = self._thread.submit(function, *arguments)
        while not call.done():
            for member in self._members:
                while self._is_client_running():
                    time.sleep(_POLL_SECONDS)
                _give_turn(member)
        return call.result()

    def step(self, signal_number: int = 0) -> None:
        """Give each member one turn, in which it receives this signal."""
        for member in self._members:
            _give_turn(member, signal_number)

    def idle(self, seconds: float) -> None:
        """Run the members without a client."""
        for _ in range(round(seconds * sitecustomize.TURNS_PER_SECOND)):
            self.step()

    def _is_client_running(self) -> bool:
        with suppress(OSError):  # a thread has just exited
            return any(
                _read(f"/proc/{pid}/task/{thread}/stat").rpartition(") ")[2][0] in "RD"
                for pid in _read(self._clients).split()
                for thread in os.listdir(f"/proc/{pid}/task")  # noqa: PTH208 - as in ``_read``
            )
        return True


def _give_turn(member: socket.socket, signal_number: int = 0) -> None:
    member.send(bytes([signal_number]))
    if not member.recv(1):
        raise SystemExit("a member has exited")


def _read(path: str) -> str:
    with io.FileIO(path) as file:  # with ``pathlib``, the polling would take most of a run's time
        return file.read().decode()


@contextmanager
def scheduled(pids: Sequence[int], directory: Path) -> Iterator[Scheduler]:
    """Take control of the members' main processes, which exit after the block."""
    with ExitStack() as stack:
        thread = stack.enter_context(ThreadPoolExecutor(1))
        yield Scheduler([stack.enter_context(_join(pid, directory)) for pid in pids], thread)


def _join(pid: int, directory: Path) -> socket.socket:
    with socket.create_server(str(directory / f"{pid}.socket"), family=socket.AF_UNIX) as listener:
        listener.settimeout(RESPONSE_SECONDS)
        os.kill(pid, sitecustomize.JOIN)
        member, _ = listener.accept()
    member.settimeout(RESPONSE_SECONDS)
    member.recv(1)
    return member
