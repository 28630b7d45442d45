"""Output to a reader that stalls, on real pipes, sockets and terminals."""

from __future__ import annotations

import os
import pty
import re
import signal
import socket
import subprocess
import sys
import threading
import tty
from collections.abc import Iterator

import pytest

from anchor.system import line_writer
from anchor.system.line_writer import BUFFER_BYTES, LineWriter


@pytest.fixture(params=["pipe", "non-blocking pipe", "socket", "terminal"])
def ends(request: pytest.FixtureRequest) -> Iterator[tuple[int, int]]:
    """Yield the descriptors for reading and for writing."""
    if request.param == "socket":
        reading, writing = (each.detach() for each in socket.socketpair())
    elif request.param == "terminal":
        reading, writing = pty.openpty()
        tty.setraw(writing)
    else:
        reading, writing = os.pipe()
        os.set_blocking(writing, request.param == "pipe")
    yield reading, writing
    os.close(reading)
    os.close(writing)


def test_the_oldest_lines_are_dropped_counted_and_reported(ends: tuple[int, int]) -> None:
    reading, writing = ends
    was_blocking, total = os.get_blocking(writing), 3 * BUFFER_BYTES // 1000
    writer = LineWriter(writing)
    for number in range(total):
        writer.write(b"%999d\n" % number)
    assert os.get_blocking(writing) == was_blocking
    assert 0 < writer.dropped_lines <= total - BUFFER_BYTES // 1000
    expected = reported = 0
    with open(reading, "rb", closefd=False) as lines:
        while expected < total:
            line = lines.readline()
            if notice := re.match(rb"anchor: ([\d,]+) log lines? w", line):
                count = int(notice[1].replace(b",", b""))
                expected, reported = expected + count, reported + count
            else:
                assert int(line) == expected
                expected += 1
    writer.drain()
    assert reported == writer.dropped_lines


def test_lines_arrive_when_no_thread_can_start(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object) -> None:
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(line_writer, "start_new_thread", refuse)
    reading, writing = os.pipe()
    LineWriter(writing).write(b"one\n")
    os.close(writing)
    with os.fdopen(reading, "rb") as lines:
        assert lines.read() == b"one\n"


def test_a_write_may_interrupt_another_as_that_of_a_finalizer_does() -> None:
    reading, writing = os.pipe()
    writer, interruptions = LineWriter(writing), [b"inner\n"]

    class Interrupted(bytes):
        def __len__(self) -> int:
            if interruptions:
                writer.write(interruptions.pop())
            return super().__len__()

    thread = threading.Thread(target=writer.write, args=(Interrupted(b"outer\n"),), daemon=True)
    thread.start()
    thread.join(20)
    assert not thread.is_alive()
    writer.drain(60)
    os.close(writing)
    with os.fdopen(reading, "rb") as lines:
        assert lines.read() == b"outer\ninner\n"


def test_lines_for_a_reader_that_has_left_are_counted() -> None:
    reading, writing = os.pipe()
    os.close(reading)
    writer = LineWriter(writing)
    writer.write(b"one\ntwo\n")
    writer.drain(60)
    os.close(writing)
    assert writer.dropped_lines == 2
    assert isinstance(writer.error, BrokenPipeError)


@pytest.mark.system
@pytest.mark.parametrize(
    "ending",
    ["os.kill(os.getpid(), 9)", "flood(); exit_immediately(1)", "flood(); sys.exit(1)"],
)
def test_the_last_line_before_a_crash_arrives(ending: str) -> None:
    flood, _, end = ending.rpartition("; ")
    program = f"""
import os, sys
from anchor.system import line_writer
from anchor.system.process_exit import exit_immediately
line_writer.HANDOVER_SECONDS = 60  # The machine may be busy.
line_writer.LineWriter.drain.__defaults__ = (60,)
line_writer.unblock_stderr()
def flood():
    line_writer.HANDOVER_SECONDS = 0
    for _ in range(3000):
        print("x" * 1000, file=sys.stderr)
{flood}
print("last words", file=sys.stderr)
print(flush=True)
{end}
"""
    pipe = subprocess.PIPE
    with subprocess.Popen([sys.executable, "-c", program], stdout=pipe, stderr=pipe) as process:
        assert process.stdout is not None
        process.stdout.readline()
        assert process.communicate(timeout=60)[1].endswith(b"last words\n")
        assert process.returncode in {1, -signal.SIGKILL}
