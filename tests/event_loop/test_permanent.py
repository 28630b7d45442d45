"""A node stops when one of its permanent greenlets or threads fails."""

from __future__ import annotations

import ast
import os
import subprocess
import sys
from pathlib import Path

import pytest

import anchor
from tests.support.cluster.processes import Cluster, command
from tests.support.cluster.small_disk import MIB, small_disk

ROOT = Path(anchor.__file__).parent
PACKAGES = "api backup diagnostics etcd event_loop node security storage system transport".split()  # noqa: SIM905
STARTERS = {"spawn", "spawn_later", "spawn_raw", "Greenlet", "Thread", "start_new_thread"}

TEMPORARY = {
    "api/net/streaming.py: _await_disconnect",
    "backup/scheduled/worker.py: self._read",
    "etcd/grpc/http_bridge.py: _upload",
    "etcd/grpc/writer.py: self._write_backlog",
    "etcd/services/watch.py: self._catch_up",
    "etcd/services/watch.py: self._remove_all",
    "etcd/services/watcher.py: self._tick",
    "etcd/snapshot/external_sort.py: self._file.close",
    "node/snapshots/sending.py: self._serve",
    "node/witness/stores/cleaner.py: self._run",
    "system/child_process.py: self._reap",
    "system/line_writer.py: self._run",
    "transport/outgoing/channel.py: self._send_all",
    "transport/rpc/connection.py: self._write_backlog",
    "transport/rpc/server.py: method.serve",
    "transport/transport.py: stream.run",
}
"""Tasks with a loop that serve only one request, connection, child process or backlog."""


def name_of(node: ast.expr) -> str:
    """Return the last name in ``a.b``, ``partial(a.b, c)`` or ``get_original("a", "b")``."""
    match node:
        case ast.Call(ast.Name("partial"), [first, *_]) | ast.Lambda(body=ast.Call(first)):
            return name_of(first)
        case ast.Call(ast.Name("get_original"), [_, ast.Constant(str(name))]):
            return name
        case ast.Attribute(attr=name) | ast.Name(name):
            return name
    return ""


def loops_in(tree: ast.AST) -> set[str]:
    """Return the names of the functions that contain a ``while`` loop."""
    functions = (each for each in ast.walk(tree) if isinstance(each, ast.FunctionDef))
    return {each.name for each in functions if any(type(n) is ast.While for n in ast.walk(each))}


@pytest.mark.system
def test_every_task_with_a_loop_is_guarded_or_known_to_be_temporary() -> None:
    """Start a permanent task with ``anchor.event_loop.permanent`` or ``WorkLoop.guard``."""
    paths = [path for package in PACKAGES for path in (ROOT / package).rglob("*.py")]
    trees = {path: ast.parse(path.read_text()) for path in [*paths, ROOT / "cli/serve/run_node.py"]}
    all_loops = set().union(*map(loops_in, trees.values()))
    unguarded = set()
    for path, tree in trees.items():
        for call in ast.walk(tree):
            if not isinstance(call, ast.Call) or name_of(call.func) not in STARTERS:
                continue
            arguments = [*call.args, *(keyword.value for keyword in call.keywords)]
            if ast.unparse(call.func) == "permanent.spawn" or "guard" in map(name_of, arguments):
                continue
            for task in arguments:
                if ast.unparse(task).endswith("().run"):  # of a context; the task follows
                    continue
                is_own = ast.unparse(task) in {name_of(task), f"self.{name_of(task)}"}
                if name_of(task) in (loops_in(tree) if is_own else all_loops):
                    unguarded.add(f"{path.relative_to(ROOT)}: {ast.unparse(task)}")
    assert unguarded <= TEMPORARY, "\n".join(sorted(unguarded - TEMPORARY))


# The module is changed in the node's process, after the monkey-patching.
_PROGRAM = """
import pkgutil, runpy, sys
from anchor.api.server.application import NodeApplication
owner, _, name = sys.argv.pop(1).rpartition(".")
def fail(*_):
    raise RuntimeError("broken on purpose")
def load(self, load=NodeApplication.load):
    setattr(pkgutil.resolve_name(owner), name, fail)
    return load(self)
NodeApplication.load = load
runpy.run_module("anchor", run_name="__main__")
"""


@pytest.mark.system
@pytest.mark.parametrize(
    "task",
    [
        "anchor.api.net.connections:Connections.sweep_forever",
        "anchor.api.auth.access_reconciler:AccessReconciler.run",
        "anchor.transport.transport:Transport._monitor",
        "anchor.node.log_sync:LogSyncer._run",  # a thread
    ],
)
def test_the_node_exits_with_the_error_of_a_failed_task(tmp_path: Path, task: str) -> None:
    with Cluster(tmp_path, 1) as cluster:
        flags = cluster.nodes[0].command_line()[len(command()) :]
        arguments = [sys.executable, "-c", _PROGRAM, task, *flags]
        result = subprocess.run(arguments, capture_output=True, text=True, check=False, timeout=60)
    assert result.returncode == 1
    assert '"critical"' in result.stderr.splitlines()[-1]
    assert "broken on purpose" in result.stderr.splitlines()[-1]


@pytest.mark.system
def test_the_node_exits_although_its_log_file_is_on_a_full_disk(tmp_path: Path) -> None:
    task, disk = "anchor.api.net.connections:Connections.sweep_forever", tmp_path / "disk"
    environment = {**os.environ, "PYTHONUNBUFFERED": ""}  # A failed line stays in the buffer.
    with small_disk(disk, 1), Cluster(tmp_path, 1) as cluster, (disk / "log").open("wb") as log:
        (disk / "filler").write_bytes(bytes(MIB))
        (node,) = cluster.nodes
        arguments = [sys.executable, "-c", _PROGRAM, task, *node.command_line()[len(command()) :]]
        node.process = subprocess.Popen(arguments, stderr=log, env=environment)
        assert node.process.wait(60) == 1
