"""The README and the getting-started page work as typed, also after the leader is killed."""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
import yaml

from tests.support.agent.discovery_programs import SERVER
from tests.support.cli.pty_terminal import Terminal
from tests.support.docs.pages import README
from tests.support.etcd.servers import program
from tests.support.packaging.built_file import PATH, copy_cache, pyz, pyz_cache
from tests.support.packaging.containers import OFFLINE
from tests.support.waiting import eventually

__all__ = ["pyz", "pyz_cache"]

pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(os.geteuid() != 0, reason="a network namespace needs root"),
    pytest.mark.skipif(not shutil.which("curl"), reason="needs curl"),
]

START = README.parent / "anchor/manual/start.md"
TIME = re.compile(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(\.\d{3})?[+-]\d\d:\d\d")


def commands(heading: str) -> list[str]:
    """Return the shell commands below a heading of the README or the getting-started page."""
    text = README.read_text() + START.read_text()
    section = text.partition(f"# {heading}\n")[2].partition("\n#")[0]
    blocks = re.findall(r"^```sh\n(.*?)\n```$", section, re.MULTILINE | re.DOTALL)
    assert blocks, heading
    return "\n".join(blocks).splitlines()


def start_command() -> str:
    """Return the line that builds anchor and starts a cluster."""
    return README.read_text().partition("<!-- start -->\n```sh\n")[2].splitlines()[0]


@contextmanager
def running(shell: list[str], line: str, log_path: Path) -> Iterator[None]:
    """Run a line in the background, and stop it as Ctrl-C does."""
    command = [*shell, f"exec {line}"]
    with log_path.open("wb") as log:
        server = subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True)
    try:
        yield
    finally:
        server.send_signal(signal.SIGINT)
        server.wait(60)
        print(log_path.read_text())


@pytest.fixture
def empty_shell(pyz: Path, pyz_cache: Path, tmp_path: Path) -> Iterator[list[str]]:
    """Return the prefix to run a line beside ``anchor.pyz``, in a network without any node."""
    shutil.copy(pyz, tmp_path / "anchor.pyz")
    copy_cache(pyz_cache, tmp_path / ".cache/anchor")
    programs = Path(program("etcdctl")).parent
    environment = [
        *("env", "--ignore-environment", f"--chdir={tmp_path}", f"HOME={tmp_path}"),
        *(f"PATH={PATH}:{programs}", "TERM=xterm-256color", "LANG=C.UTF-8"),
    ]
    holder = [*OFFLINE, "sh", "-c", "echo up && exec cat"]  # ends when its input is closed
    with subprocess.Popen(holder, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as network:
        assert network.stdout
        assert network.stdout.readline() == b"up\n"
        yield ["nsenter", f"--target={network.pid}", "--net", *environment, "sh", "-c"]


@pytest.fixture
def shell(empty_shell: list[str], tmp_path: Path) -> Iterator[list[str]]:
    """Start the README's cluster, and return the prefix to run a line in its network."""
    build, start = start_command().split(" && ")
    assert build == "python3 build_zipapp.py"  # the fixture has done that
    log_path = tmp_path / "cluster.log"
    with running(empty_shell, start, log_path):
        eventually("the nodes are ready", lambda: "nodes are ready" in log_path.read_text())
        yield empty_shell


def run_all(shell: list[str], heading: str) -> list[str]:
    """Run each command of a section in a new shell, and return their outputs."""
    outputs = []
    for line in commands(heading):
        result = subprocess.run([*shell, line], capture_output=True, text=True, check=False)
        assert result.returncode == 0, (line, result.stdout, result.stderr)
        outputs.append(result.stdout.strip())
    return outputs


def check_usage(shell: list[str], voters_up: int) -> None:
    """Run the commands that must work both before and after the failover."""
    expected = ["OK", "myvalue", "OK", "hello", "greeting\nhello", "locked"]
    assert run_all(shell, "Read and write keys") == expected
    (diff,) = run_all(shell, "See what has changed")
    assert "added greeting\n+hello" in diff
    _, file, variable = run_all(shell, "Deliver configuration to a program")
    assert yaml.safe_load(file) == {"db": {"host": "db1"}}
    assert variable == "db1"
    register, services = commands("Register a service")
    # Opening the terminal makes it the controlling one, without which Ctrl-C sends no signal.
    with Terminal(f"exec {register} <$(tty)", command=shell) as terminal:
        terminal.shows("registered 127.0.0.1:8080")
        assert "127.0.0.1:8080" in subprocess.check_output([*shell, services], text=True)
        terminal.type("\x03")
        terminal.end()
    assert "127.0.0.1:8080" not in subprocess.check_output([*shell, services], text=True)
    (line,) = commands("Open the console or the dashboard")
    with Terminal(f"exec {line}", command=shell) as terminal:
        terminal.shows(f"{voters_up} of 3 voters up")
        terminal.type("q")
        assert terminal.end() == 0


def check_transcripts(shell: list[str], page: Path) -> None:
    """Run the commands of a page that shows their output, and compare all but its times.

    The README also shows the hints that go to standard error.
    """
    stderr = subprocess.STDOUT if page == README else None
    blocks = re.findall(r"^```console\n(.*?)^```$", page.read_text(), re.MULTILINE | re.DOTALL)
    assert blocks
    assignments = ""
    for line, expected in re.findall(r"^\$ (.*)\n((?:[^$].*\n)*)", "".join(blocks), re.MULTILINE):
        if re.match(r"\w+=", line):  # each line has its own shell
            assignments += f"{line}; "
            continue
        command, assignments = [*shell, assignments + line], ""
        result = subprocess.run(
            command, stdout=subprocess.PIPE, stderr=stderr, text=True, check=False
        )
        printed, shown = (TIME.sub("TIME", each).strip() for each in (result.stdout, expected))
        assert (result.returncode, printed) == (0, shown), line


def test_every_command_works_before_and_after_the_leader_is_killed(shell: list[str]) -> None:
    begin = *commands("Building the file"), *commands("Starting a cluster on one machine")
    assert " && ".join(begin) == start_command()
    check_transcripts(shell, README)
    check_usage(shell, voters_up=3)
    export = [*shell, "./anchor.pyz export"]
    before = subprocess.check_output(export).splitlines()
    check_transcripts(shell, START)  # on the README's data, which must stay as it is
    after = subprocess.check_output(export).splitlines()
    assert after == [b'{"key":"app/mode","value":"live"}', *before]
    # `top` covers only the last minute, and the commands above can take longer.
    subprocess.run([*shell, "curl -fs" + " localhost:8001/kv/greeting" * 50], check=True)
    usage, busiest, *_ = run_all(shell, "Diagnosing a problem")
    assert "greeting" in usage
    assert "greeting" in busiest
    transferred, _, value, members = run_all(shell, "Killing the leader")
    assert "node3" in transferred
    assert value == "live"
    assert re.search(r"^node[12] +leader ", members, re.MULTILINE), members
    check_usage(shell, voters_up=2)


def test_the_commands_of_the_page_on_delivery_work(shell: list[str]) -> None:
    """The hosts of its rollout run at once, with a server and a probe that always succeed."""
    page = README.parent / "anchor/manual/delivery.md"
    check_transcripts(shell, page)
    text = page.with_stem("rollouts").read_text().replace("\\\n", "")
    marked = re.findall(r"<!-- rollout: (\w+) -->\n *```sh\n(.*?)\n *```", text, re.DOTALL)
    blocks = {name: block.splitlines() for name, block in marked}
    server = f"exec python3 {SERVER} 127.0.0.1:8080"
    for name, line in (("restart-and-probe.sh", "true"), ("server", server)):
        script = f"printf '#!/bin/sh\\n{line}\\n' > {name} && chmod +x {name}"
        subprocess.run([*shell, script], check=True)

    def output(line: str) -> str:
        return subprocess.check_output([*shell, line], text=True)

    with ExitStack() as stack:
        for line in blocks["hosts"]:
            quick = line.replace("--min-uptime 30s", "--min-uptime 0.1s")
            process = stack.enter_context(subprocess.Popen([*shell, f"exec {quick}"]))
            stack.callback(process.terminate)
        listing = "./anchor.pyz rollout rollouts/shop"
        eventually("both hosts have started", lambda: output(listing).count("current") == 2)
        assert output(" && ".join(blocks["deploy"])).count("current") == 2
        assert yaml.safe_load(output("cat shop.yaml"))["pool"] == "50"
        assert output(blocks["retry"][0]).count("current") == 2
