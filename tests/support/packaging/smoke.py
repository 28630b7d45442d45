"""Smoke test of a built file: ``python3 -m tests.support.packaging.smoke anchor.pyz``.

It starts three nodes one by one, writes and reads through each, kills and restarts the leader, runs
some subcommands and stops the nodes. Then it runs ``--cluster 3`` twice on the same data. The nodes
use an interpreter with no packages installed, and this script needs only the standard library. It
prints its progress, and the node logs on failure.
"""

from __future__ import annotations

import http.client
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from tests.support.ports import HTTP_PORT_OFFSET, consecutive_ports
from tests.support.waiting import eventually

# Long enough that only a hang exceeds them, even on a busy machine.
READY_SECONDS = 240.0
STOP_SECONDS = 60.0


class SmokeError(Exception):
    """A check failed. The message says which."""


@dataclass(slots=True)
class Program:
    """A running ``anchor.pyz`` and its log file."""

    command: list[str]
    log: Path
    cwd: Path | None = None  # working directory; None for the current one
    process: subprocess.Popen[bytes] = field(init=False)

    def start(self) -> None:
        """Start the program in its own process group, so that ``kill`` reaches its children."""
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                self.command,
                cwd=self.cwd,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def stop(self, signal_number: int) -> None:
        """Send a signal and require a clean exit."""
        self.process.send_signal(signal_number)
        started = time.monotonic()
        try:
            status = self.process.wait(STOP_SECONDS)
        except subprocess.TimeoutExpired as error:
            raise SmokeError(f"{self.command[1:]} did not stop on {signal_number}") from error
        if status != 0:
            raise SmokeError(f"{self.command[1:]} stopped with exit status {status}")
        log_progress(f"stopped in {time.monotonic() - started:.1f} s")

    def kill(self) -> None:
        """Kill the program and its children."""
        with suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()


def main(arguments: list[str]) -> int:
    """Run all checks and return the exit status."""
    if len(arguments) != 1:
        print("usage: python3 -m tests.support.packaging.smoke PATH_OF_PYZ", file=sys.stderr)
        return 2
    pyz = Path(arguments[0]).resolve()
    with tempfile.TemporaryDirectory(prefix="anchor-smoke-") as directory, ExitStack() as cleanup:
        try:
            use_bare_interpreter(Path(directory, "bare"))
            check_version(pyz)
            check_three_nodes(pyz, Path(directory, "nodes"), cleanup)
            check_cluster([str(pyz)], Path(directory, "cluster"), cleanup)
        except (SmokeError, OSError) as error:
            print(logs(Path(directory)), file=sys.stderr)
            print(f"smoke: FAILED: {error}", file=sys.stderr)
            return 1
    log_progress("passed")
    return 0


def logs(directory: Path) -> str:
    """Return all logs below a directory."""
    found = sorted([*directory.glob("*.log"), *directory.glob("*/*.log")])
    return "\n".join(f"--- {log.name}\n{log.read_text(errors='replace')}" for log in found)


def log_progress(what: str) -> None:
    """Print a progress message."""
    print(f"smoke: {what}", flush=True)


def use_bare_interpreter(directory: Path) -> None:
    """Put a ``python3`` without any packages, not even pip, first on the PATH."""
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", directory], check=True)
    os.environ["PATH"] = f"{directory / 'bin'}{os.pathsep}{os.environ['PATH']}"


def check_version(pyz: Path) -> None:
    """Run ``--version`` twice. The first run also unpacks the file."""
    for which in ("first", "warm"):
        started = time.monotonic()
        result = subprocess.run([pyz, "--version"], capture_output=True, text=True, check=False)
        if result.returncode != 0 or not result.stdout.startswith("anchor "):
            raise SmokeError(f"--version: {result}")
        log_progress(
            f"{result.stdout.strip()}, {which} start in {time.monotonic() - started:.2f} s"
        )


def check_three_nodes(pyz: Path, directory: Path, cleanup: ExitStack) -> None:
    """Start three nodes one by one, write, read, kill the leader, write, stop."""
    base = consecutive_ports(3)
    names = ["node1", "node2", "node3"]
    http_ports = {name: base + HTTP_PORT_OFFSET + number for number, name in enumerate(names)}
    nodes: dict[str, Program] = {}
    for number, name in enumerate(names):
        peers = ",".join(f"localhost:{base + earlier}" for earlier in range(number))
        ports = ["--port", str(base + number), "--http-port", str(http_ports[name])]
        flags = ["--dir", str(directory / name), *(["--peers", peers] if peers else [])]
        nodes[name] = start([str(pyz), "--id", name, *ports, *flags], directory, name, cleanup)
        wait_for(f"{name} to be a voter", partial(is_voter, http_ports[name]))
    for name, port in http_ports.items():
        put(port, f"from-{name}", name.encode())
    expect_everywhere({f"from-{name}": name.encode() for name in names}, list(http_ports.values()))
    log_progress("wrote through each node, read all through each")

    leader = wait_for("a leader", lambda: leader_id(http_ports.values()))
    nodes[leader].kill()
    started = time.monotonic()
    others = [port for name, port in http_ports.items() if name != leader]
    wait_for("a write after the leader's death", lambda: try_put(others[0], "after", b"kill"))
    log_progress(
        f"killed the leader, wrote through another after {time.monotonic() - started:.1f} s"
    )
    nodes[leader].start()
    wait_for(f"{leader} to be back", lambda: get(http_ports[leader], "after") == b"kill")
    expect_everywhere({"from-node1": b"node1", "after": b"kill"}, list(http_ports.values()))
    log_progress("the killed node is back and has everything")

    status, metrics = request(http_ports["node2"], "GET", "/metrics")
    if status != 200 or b"\nanchor_server_has_leader 1.0\n" not in metrics:
        raise SmokeError(f"GET /metrics: {status} {metrics[:500]!r}")
    for path in ("/ui/", "/ui/views/cluster/index.js"):
        if (status := request(http_ports["node2"], "GET", path)[0]) != 200:
            raise SmokeError(f"GET {path}: {status}")
    check_subcommands(pyz, http_ports["node2"])
    for node in nodes.values():
        node.stop(signal.SIGTERM)


def check_subcommands(pyz: Path, port: int) -> None:
    """Run some subcommands against one node."""
    endpoint = ["--endpoints", f"localhost:{port}"]

    def subcommand(*words: str) -> subprocess.CompletedProcess[str]:
        command = [str(pyz), *words, *endpoint]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    for words, status in [
        (("put", "from-cli", "value"), 0),
        (("get", "from-cli"), 0),
        (("del", "from-cli"), 0),
        (("get", "from-cli"), 3),
        (("status",), 0),
        (("members",), 0),
    ]:
        result = subcommand(*words)
        if result.returncode != status:
            raise SmokeError(f"{words}: exit status {status} expected, got {result}")
    log_progress("subcommands work")


def check_cluster(
    program: list[str],
    directory: Path,
    cleanup: ExitStack,
    runs: tuple[str, ...] = ("first", "second"),
    cwd: Path | None = None,
) -> None:
    """Run ``--cluster 3`` once per name in ``runs``, and check that the data persists."""
    base = consecutive_ports(3)
    ports = [base + HTTP_PORT_OFFSET + number for number in range(3)]
    flags = ["--cluster", "3", "--port", str(base), "--dir", str(directory / "data")]
    for run in runs:
        started = time.monotonic()
        cluster = start([*program, *flags], directory, f"cluster-{run}", cleanup, cwd)
        wait_for("three voters", lambda: all(is_voter(port) for port in ports))
        wait_for("a write", partial(try_put, ports[2], f"{run}-turn", b"kept"))
        log_progress(f"--cluster 3 ready in {time.monotonic() - started:.1f} s ({run} time)")
        expect_everywhere({f"{runs[0]}-turn": b"kept", f"{run}-turn": b"kept"}, ports)
        cluster.stop(signal.SIGINT)


def start(
    command: list[str], directory: Path, name: str, cleanup: ExitStack, cwd: Path | None = None
) -> Program:
    """Start a program with a log file, and register it to be killed on cleanup."""
    directory.mkdir(parents=True, exist_ok=True)
    program = Program(command, directory / f"{name}.log", cwd)
    program.start()
    cleanup.callback(program.kill)
    return program


# HTTP helpers that use only the standard library.


def request(port: int, method: str, path: str, body: bytes | None = None) -> tuple[int, bytes]:
    """Send one request on a new connection."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
    try:
        connection.request(method, path, body)
        response = connection.getresponse()
        return response.status, response.read()
    finally:
        connection.close()


def put(port: int, key: str, value: bytes) -> None:
    """Write a key, or raise SmokeError."""
    status, body = request(port, "POST", f"/kv/{key}", value)
    if status != 200:
        raise SmokeError(f"POST /kv/{key} on port {port}: {status} {body!r}")


def try_put(port: int, key: str, value: bytes) -> bool:
    """Write a key and return whether that succeeded."""
    return request(port, "PUT", f"/kv/{key}", value)[0] == 200


def get(port: int, key: str) -> bytes | None:
    """Return a key's value, or None if the read fails."""
    status, body = request(port, "GET", f"/kv/{key}")
    return body if status == 200 else None


def expect_everywhere(values: dict[str, bytes], ports: list[int]) -> None:
    """Read each key through each node, without retries, because the reads are linearizable."""
    for port in ports:
        for key, value in values.items():
            found = get(port, key)
            if found != value:
                raise SmokeError(f"/kv/{key} on port {port}: {found!r} instead of {value!r}")


def status_of(port: int) -> dict[str, Any]:
    """Return a node's status."""
    status, body = request(port, "GET", "/status")
    if status != 200:
        raise SmokeError(f"/status on port {port}: {status} {body!r}")
    result: dict[str, Any] = json.loads(body)
    return result


def is_voter(port: int) -> bool:
    """Return whether the node is a voter and knows a leader."""
    status = status_of(port)
    return bool(status["leader_id"]) and status["role"] in ("leader", "follower")


def leader_id(ports: Iterable[int]) -> str | None:
    """Return the leader's ID if all nodes agree on it."""
    leaders = {status_of(port)["leader_id"] for port in ports}
    return leaders.pop() if len(leaders) == 1 else None


def wait_for[T](what: str, condition: Callable[[], T | None]) -> T:
    """Poll until the condition returns a true value, and return that value. Ignore I/O errors."""
    problem = "never true"

    def poll() -> T | None:
        nonlocal problem
        try:
            return condition()
        except (OSError, http.client.HTTPException) as error:
            problem = repr(error)
            return None

    try:
        return eventually(what, poll, READY_SECONDS)
    except AssertionError as error:
        raise SmokeError(f"{error}: {problem}") from None


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
