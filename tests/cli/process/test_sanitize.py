"""The program works regardless of the process state that it inherits."""

from __future__ import annotations

import os
import signal
import subprocess
from pathlib import Path

import pytest

from anchor.settings import VERSION
from tests.support.cli.processes import COMMAND, environment
from tests.support.cluster.processes import NodeProcess
from tests.support.ports import free_ports
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

# Each of these variables would break a node or change its behavior.
LIBRARY_VARIABLES = {
    "WEB_CONCURRENCY": "auto",
    "FORWARDED_ALLOW_IPS": "proxy.example",
    "PORT": "http",
    "GUNICORN_PID": "1",
    "LISTEN_FDS": "",
    "GEVENT_LOOP": "nonsense",
    "GEVENT_THREADPOOL": "nonsense",
    "PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION": "cpp",
    "PROMETHEUS_MULTIPROC_DIR": "/nowhere",
    "PURE_PYTHON": "1",
}


def test_node_starts_and_stops_despite_hostile_inherited_state(tmp_path: Path) -> None:
    """Library variables, a deleted working directory, closed streams and blocked signals."""
    port, http_port = free_ports(2)
    node = NodeProcess("a", (port, http_port), tmp_path / "a", [])
    deleted = tmp_path / "gone"
    deleted.mkdir()

    def inherit() -> None:
        os.chdir(deleted)
        deleted.rmdir()
        for stream in (0, 1, 2):
            os.close(stream)
        signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        signal.signal(signal.SIGCHLD, signal.SIG_IGN)

    flags = ("--id=a", f"--dir={node.directory}", f"--port={port}", f"--http-port={http_port}")
    process = subprocess.Popen(
        [*COMMAND, *flags],
        env=environment(**LIBRARY_VARIABLES),
        preexec_fn=inherit,  # noqa: PLW1509 - no thread has been started here
    )
    try:
        eventually("it is ready", lambda: process.poll() is not None or is_ready(node))
        process.terminate()
        assert process.wait(20) == 0
    finally:
        process.kill()
        process.wait()


def is_ready(node: NodeProcess) -> bool:
    """Return whether the node is ready."""
    try:
        return node.request("GET", "/readyz")[0] == 200
    except OSError:
        return False


@pytest.mark.parametrize(
    ("closed", "expected"),
    [((0,), f"anchor {VERSION}\n".encode()), ((1, 2), b""), ((0, 1, 2), b"")],
)
def test_subcommand_succeeds_with_closed_standard_streams(
    closed: tuple[int, ...], expected: bytes
) -> None:

    def close() -> None:
        for stream in closed:
            os.close(stream)

    result = subprocess.run(
        [*COMMAND, "--version"],
        env=environment(),
        capture_output=True,
        check=False,
        preexec_fn=close,
    )
    assert (result.returncode, result.stdout) == (0, expected)


def test_output_to_a_closed_stream_does_not_reach_the_next_opened_file(tmp_path: Path) -> None:
    program = (
        "import os, sys; os.close(1); os.close(2); sys.stdout = sys.stderr = None\n"
        "from anchor.cli import process; process.reset_streams_and_signals()\n"
        "file = os.open(sys.argv[1], os.O_CREAT | os.O_WRONLY); os.write(file, b'data')\n"
        "print('said'); print('said', file=sys.stderr, flush=True); os.write(2, b'said')"
    )
    command = [COMMAND[0], "-c", program, str(tmp_path / "file")]
    subprocess.run(command, env=environment(), check=True)
    assert (tmp_path / "file").read_bytes() == b"data"


def test_ctrl_c_during_start_up_exits_silently() -> None:
    program = (
        "import os, signal; from anchor.__main__ import main; from anchor.cli import parse\n"
        "parse.parse_command_line = lambda *_: os.kill(os.getpid(), signal.SIGINT)\n"
        "main()\n"
    )
    started = subprocess.run([COMMAND[0], "-c", program], capture_output=True, check=False)
    assert (started.returncode, started.stderr) == (-signal.SIGINT, b"")
