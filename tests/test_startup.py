"""A node loads what it needs to be ready, and no more: each module would cost all starts.

Most take half a millisecond, some fifty.
"""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from typing import TYPE_CHECKING

from tests.ports import free_ports

if TYPE_CHECKING:
    from pathlib import Path

# Both processes call this when they have loaded all they want: the parent when it has forked the
# worker, the worker when it is ready.
PROGRAM = """
import json, sys
from anchor.__main__ import main
from anchor.system import cycles, later

def note(really=cycles.look_at_what_comes):
    loaded = [name for name, module in sys.modules.items() if not isinstance(module, later._Later)]
    print(json.dumps(loaded), flush=True)
    really()

cycles.look_at_what_comes = note
sys.exit(main())
"""

# What a library would like to load, a verb needs, or only some nodes do.
NEEDLESS = {
    "anchor.cli.local_cluster",
    "anchor.cli.commands",
    "anchor.client",
    "anchor.tui",
    "argparse",
    "asciimatics",
    "asyncio",
    "calendar",
    "cryptography",
    "google.protobuf.internal.decoder",
    "google.protobuf.text_format",
    "html",
    "http.cookiejar",
    "http.server",
    "importlib.metadata",
    "importlib.resources",
    "logging.config",
    "multiprocessing",
    "unittest",
    "urllib.request",
    "xml.etree.ElementTree",
}
# What belongs to the node, which is the worker. RocksDB's threads would not survive the fork.
OF_THE_WORKER = {"anchor.fsm", "anchor.node", "anchor.raft", "falcon", "google._upb", "rocksdict"}


def test_neither_process_loads_what_it_does_not_need(tmp_path: Path) -> None:
    """Whoever has to add something to a start may find that it can be loaded later."""
    port, http_port = free_ports(2)
    node = ["--id", "a", "--host", "127.0.0.1", "--dir", str(tmp_path / "a")]
    ports = ["--port", str(port), "--http-port", str(http_port)]
    command = [sys.executable, "-c", PROGRAM, *node, *ports]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
        assert process.stdout is not None
        told = [set(json.loads(process.stdout.readline())) for _ in range(2)]
        process.send_signal(signal.SIGTERM)
    parent, worker = sorted(told, key=len)
    assert parent & (NEEDLESS | OF_THE_WORKER) == set()
    assert OF_THE_WORKER - worker == set()
    assert worker & NEEDLESS == set()
