"""Nodes from the fork server behave like nodes with an interpreter of their own."""

import os
import subprocess
import sys

import pytest

from anchor.system import failpoints
from tests.cluster import forking

pytestmark = pytest.mark.skipif(
    sys.platform != "linux" or os.environ.get(forking.VARIABLE) == "0", reason="nothing is forked"
)

ANCHOR = [sys.executable, "-m", "anchor"]

# Prints the globals and base classes of anchor's modules that monkey-patching would have replaced.
EARLY_BINDINGS = """
import os, sys
from tests.cluster import fork_server

fork_server.import_modules()
assert len(os.listdir("/proc/self/task")) == 1, "a thread would not survive the fork"
from gevent import monkey

monkey.patch_all()
replaced = {id(v) for saved in monkey.saved.values() for v in saved.values() if callable(v)}
for module in [module for name, module in sys.modules.items() if name.startswith("anchor.")]:
    for name, value in vars(module).items():
        related = [value, type(value), *(value.__bases__ if isinstance(value, type) else ())]
        if replaced & set(map(id, related)):
            print(f"{module.__name__}.{name}")
"""
# These are the native ones in any order of imports.
NATIVE = {
    "anchor.node.log_sync.SimpleQueue",
    "anchor.storage.formats.RLock",
    "anchor.storage.state.database.RLock",
    "anchor.transport.rpc.connection.NativeSocket",
}
# Every node imports this module before it patches, and so has the native ones too.
NATIVE |= {
    f"anchor.system.line_writer.{name}"
    for name in ("LockType", "RLock", "allocate_lock", "select", "start_new_thread")
}


def test_importing_before_monkey_patching_changes_no_module():
    command = [sys.executable, "-W", "ignore", "-c", EARLY_BINDINGS]
    assert set(subprocess.check_output(command, text=True).split()) <= NATIVE


def test_a_forked_process_has_its_own_arguments_environment_output_and_status(tmp_path):
    command, environment = [*ANCHOR, "--id", "a"], os.environ | {"ANCHOR_PORT": "many"}
    assert forking.can_fork(command, environment)
    with (tmp_path / "log").open("wb") as log:
        status = forking.ForkedProcess("a", command, environment, log).wait()
    new = subprocess.run(command, env=environment, capture_output=True, check=False)
    assert b"many" in new.stderr
    assert (status, (tmp_path / "log").read_bytes()) == (new.returncode, new.stderr)


@pytest.mark.parametrize("variable", ["LD_PRELOAD", failpoints.VARIABLE])
def test_a_variable_that_is_read_before_main_needs_a_new_interpreter(variable):
    assert not forking.can_fork(ANCHOR, os.environ | {variable: "other"})


def test_a_variable_that_the_interpreter_reads_takes_effect(tmp_path):
    with (tmp_path / "log").open("wb") as log:
        for encoding in ("utf-8", "utf-16-le"):
            environment = os.environ | {"PYTHONIOENCODING": encoding}
            forking.ForkedProcess("a", [*ANCHOR, "--version"], environment, log).wait()
            assert "anchor".encode(encoding) in (tmp_path / "log").read_bytes()
