"""Nodes from the fork server behave like nodes with an interpreter of their own."""

import os
import subprocess
import sys

import pytest

from anchor.system import failpoints
from tests.support.cli.processes import environment
from tests.support.cluster import forking
from tests.support.ports import free_ports
from tests.support.released.running import require_sources
from tests.support.released.versions import VERSION_0_7

pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(
        sys.platform != "linux" or os.environ.get(forking.VARIABLE) == "0",
        reason="nothing is forked",
    ),
]

ANCHOR = [sys.executable, "-m", "anchor"]

# Prints the globals and base classes of anchor's modules that monkey-patching would have replaced.
EARLY_BINDINGS = """
import os, sys
from tests.support.cluster import fork_server

fork_server.import_modules(fork_server.NODE)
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
# Every node imports these modules before it patches, and so has the native ones too.
NATIVE.add("anchor.api.net.listener._close")
NATIVE |= {
    f"anchor.system.line_writer.{name}"
    for name in ("LockType", "RLock", "allocate_lock", "select", "start_new_thread")
}


def test_importing_before_monkey_patching_changes_no_module():
    command = [sys.executable, "-W", "ignore", "-c", EARLY_BINDINGS]
    assert set(subprocess.check_output(command, text=True).split()) <= NATIVE


def outcome(module, *words, **options):
    """Return whether ``module.Popen`` forked the command, and its status, output and errors."""
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with module.Popen([*ANCHOR, *words], **pipes, **options) as process:
        output = process.communicate(b"{")
    return getattr(process, "is_forked", False), (process.returncode, *output)


def test_a_forked_process_has_its_own_arguments_environment_output_and_status():
    variables = environment(ANCHOR_PORT="many")
    _, expected = outcome(subprocess, "--id", "a", env=variables)
    assert b"many" in expected[2]
    assert outcome(forking, "--id", "a", env=variables) == (True, expected)


@pytest.mark.parametrize("line", ["ls --help", "txn", "snapshot info file"])
def test_a_forked_subcommand_has_its_own_streams_and_directory(tmp_path, line):
    (tmp_path / "file").write_text("no backup")
    options = {
        "env": environment(ANCHOR_ENDPOINTS=f"127.0.0.1:{free_ports(1)[0]}", ANCHOR_TIMEOUT="1s"),
        "cwd": tmp_path,
    }
    _, expected = outcome(subprocess, *line.split(), **options)
    assert outcome(forking, *line.split(), **options) == (True, expected)


def test_a_release_is_forked_with_its_own_code():
    is_forked, (_, output, _) = outcome(forking, "--version", cwd=require_sources(VERSION_0_7))
    assert is_forked
    assert b" 0.7.0" in output


@pytest.mark.parametrize("variable", ["LD_PRELOAD", failpoints.VARIABLE])
def test_a_variable_that_is_read_before_main_needs_a_new_interpreter(variable):
    is_forked, _ = outcome(forking, "--version", env=os.environ | {variable: "other"})
    assert not is_forked


def test_a_variable_that_the_interpreter_reads_takes_effect():
    for encoding in ("utf-8", "utf-16-le"):
        _, (_, output, _) = outcome(
            forking, "--version", env=environment(PYTHONIOENCODING=encoding)
        )
        assert "anchor".encode(encoding) in output
