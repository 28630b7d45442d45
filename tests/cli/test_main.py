"""The whole program: output, exit codes and the modules that it imports."""

from __future__ import annotations

import json
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from anchor.cli.usage.help import program_name
from anchor.settings import VERSION
from tests.support.cli.processes import ROOT, environment, run
from tests.support.ports import free_ports

pytestmark = pytest.mark.system

# Only a node needs these. Subcommands must start quickly and use little memory.
HEAVY = {"gevent", "hpack", "rocksdict", "falcon", "gunicorn", "asciimatics", "google.protobuf"}


def loaded_by(*arguments: str, **environ: str) -> set[str]:
    """Return the modules that are loaded after running the program with these arguments."""
    program = (
        "import json, os, sys\n"
        f"sys.argv[1:] = {list(arguments)!r}\n"
        "from anchor.__main__ import main\n"
        "stdout, sys.stdout = sys.stdout, open(os.devnull, 'w')\n"
        "main()\n"
        "print(json.dumps(list(sys.modules)), file=stdout, flush=True)\n"
        "os._exit(0)"
    )
    result = subprocess.run(
        [sys.executable, "-c", program],
        capture_output=True,
        check=True,
        cwd=ROOT,
        env=environment(**environ),
    )
    return set(json.loads(result.stdout))


@pytest.mark.parametrize(
    "arguments",
    [
        ("--version",),
        ("--help",),
        ("--port", "x"),
        ("get", "k", "--timeout=10ms"),
        ("status",),
        ("completion", "bash"),  # imports the module of every subcommand
    ],
)
def test_only_a_node_imports_the_heavy_libraries(arguments: tuple[str, ...]) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        endpoint = f"127.0.0.1:{closed.getsockname()[1]}"
        assert not loaded_by(*arguments, ANCHOR_ENDPOINTS=endpoint) & HEAVY


@pytest.mark.parametrize(
    "line", ["get k", "--timeout 1 get --at 5 k --prefix", "kv get -recurse k --rev 5"]
)
def test_get_imports_no_other_subcommand(line: str) -> None:
    loaded = loaded_by(*line.split(), "--help")
    assert {name for name in loaded if ".commands." in name} == {
        "anchor.cli.commands.read_write",
        "anchor.cli.commands.read_write.keys",
    }


def test_version_imports_no_networking_modules() -> None:
    assert not loaded_by("--version") & {"ssl", "http.client", "logging", "subprocess"}


def test_version_prints_the_name_and_version() -> None:
    result = run("--version")
    assert (result.returncode, result.stdout, result.stderr) == (
        0,
        f"anchor {VERSION}\n".encode(),
        b"",
    )


def test_help_goes_to_standard_output_even_in_ascii() -> None:
    result = run("--help", PYTHONIOENCODING="ascii")
    assert result.returncode == 0
    assert result.stdout.startswith(b"anchor: a strongly")


def test_no_arguments_suggests_a_local_cluster() -> None:
    result = run()
    assert result.returncode == 2
    assert b"--id: is required" in result.stderr
    assert b"--cluster 3" in result.stderr


def test_usage_errors_are_one_per_line_and_exit_with_2() -> None:
    result = run("--port", "x", "--heartbeat", "y", ANCHOR_ID="?")
    assert result.returncode == 2
    assert [line.split(b":")[1] for line in result.stderr.splitlines()[:3]] == [
        b" --port x", b" --heartbeat y", b" ANCHOR_ID=?",
    ]  # fmt: skip


@pytest.mark.parametrize("which", ["--port", "--http-port"])
def test_port_in_use_prints_one_line_and_exits_with_1(tmp_path: Path, which: str) -> None:
    other = {"--port": "--http-port", "--http-port": "--port"}[which]
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port, (free_port,) = taken.getsockname()[1], free_ports(1)
        result = run("--id=a", f"--dir={tmp_path}", f"{which}={port}", f"{other}={free_port}")
    assert result.returncode == 1
    assert result.stderr.decode() == (
        f"anchor: 127.0.0.1:{port}: the port is in use. "
        f"Stop the process using it, or change {which}.\n"
    )


def test_file_as_data_directory_prints_one_line_and_exits_with_1(tmp_path: Path) -> None:
    path = tmp_path / "file"
    path.write_text("")
    result = run("--id=a", f"--dir={path}")
    assert result.returncode == 1
    message = f"anchor: --dir {path}: is not a directory. Choose another --dir.\n"
    assert result.stderr.decode() == message


def test_program_name_is_a_command_that_can_be_typed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", "/opt/bin:/usr/bin")
    assert program_name(str(tmp_path / "anchor.pyz")) == "./anchor.pyz"
    assert program_name("anchor.pyz") == "anchor.pyz"
    assert program_name("/opt/bin/anchor") == "anchor"
    assert program_name("/elsewhere/anchor.pyz") == "/elsewhere/anchor.pyz"
    assert program_name("/site-packages/anchor/__main__.py") == "python -m anchor"
