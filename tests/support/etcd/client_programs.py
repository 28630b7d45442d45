"""Runs etcdctl and the scenarios of etcd's Go client."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.etcd.servers import program
from tests.support.programs.golang import build_program


@contextmanager
def running_etcdctl(address: str, *command: str) -> Iterator[subprocess.Popen[str]]:
    """Run a long-lived etcdctl command, and kill it on exit."""
    line = [program("etcdctl"), "--endpoints", address, *command]
    with subprocess.Popen(line, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def read_line(process: subprocess.Popen[str]) -> str:
    """Return the next line of its output."""
    assert process.stdout is not None
    return process.stdout.readline().strip()


def go_program() -> Path:
    """Return the program with the scenarios, compiling it if necessary."""
    return build_program(Path(__file__).with_name("go"))


@contextmanager
def go_scenario(*arguments: str) -> Iterator[subprocess.Popen[str]]:
    """Run a scenario of the Go program. It must exit with 0 once its stdin is closed."""
    command = [str(go_program()), *arguments]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as process:
        try:
            yield process
            process.communicate(timeout=60)
        finally:
            process.kill()
    assert process.returncode == 0, "see the program's standard error"
