"""A node imports only the modules that it needs, because each one slows down every start.

Most modules take 0.5 ms to import, and some take 50 ms.
"""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.ports import free_ports

pytestmark = pytest.mark.system

# The parent prints its modules after forking the worker, and the worker when it is ready.
PROGRAM = """
import json, sys
from anchor.__main__ import main
from anchor.system import gc_tuning, supervisor

def with_printing(original):
    return lambda *args: print(json.dumps(list(sys.modules)), flush=True) or original(*args)

gc_tuning.freeze_and_enable = with_printing(gc_tuning.freeze_and_enable)
supervisor.become_supervisor = with_printing(supervisor.become_supervisor)
sys.exit(main())
"""

# Modules that only subcommands or some nodes need, or that a library might pull in.
UNNEEDED = {
    "anchor.cli.serve.local_cluster",
    "anchor.cli.commands",
    "anchor.client",
    "anchor.tui",
    "asciimatics",
    "bcrypt",
    "cryptography",
    "http.server",
    "jwt",
    "multiprocessing.pool",  # on Python 3.14, gevent imports the package itself
    "obstore",
    "pyrage",
    "unittest",
}
# Modules that only the worker may import. RocksDB's threads would not survive the fork.
WORKER_ONLY = {
    "anchor.fsm",
    "anchor.node",
    "anchor.raft",
    "falcon",
    "google._upb",
    "rocksdict",
    "xxhash",
}


def test_neither_process_imports_unneeded_modules(tmp_path: Path) -> None:
    port, http_port = free_ports(2)
    node = ["--id", "a", "--host", "127.0.0.1", "--dir", str(tmp_path / "a")]
    ports = ["--port", str(port), "--http-port", str(http_port)]
    command = [sys.executable, "-c", PROGRAM, *node, *ports]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
        assert process.stdout is not None
        process.stdout.readline()  # the end of the parsing
        loaded = [set(json.loads(process.stdout.readline())) for _ in range(2)]
        process.send_signal(signal.SIGTERM)
    parent, worker = sorted(loaded, key=len)
    assert parent & (UNNEEDED | WORKER_ONLY) == set()
    assert WORKER_ONLY - worker == set()
    assert worker & UNNEEDED == set()
