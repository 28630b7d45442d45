"""The dashboard on a pseudo-terminal, connected to fake nodes."""

from __future__ import annotations

import os
import random
import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest
from asciimatics.event import KeyboardEvent

from anchor.tui.terminal import Terminal as OurTerminal
from tests.support.cli.processes import run
from tests.support.cli.pty_terminal import Terminal
from tests.support.client.fakes import Act, FakeNode, Reply, json_reply, problem
from tests.support.client.replies import ReceivedRequest
from tests.support.stopwatch import Stopwatch
from tests.support.waiting import eventually
from tests.tui.clusters import status

pytestmark = pytest.mark.system

REFRESH_SECONDS = 1.0
BUSY_SECONDS = 1.0  # slack for a loaded machine


class Cluster:
    """Three fake nodes whose state the test sets."""

    def __init__(self, stack: ExitStack) -> None:
        self.leader_id: str | None = "node2"
        self.dead: set[str] = set()
        self.nodes = {
            f"node{number}": stack.enter_context(FakeNode(self._handler_for(f"node{number}")))
            for number in (1, 2, 3)
        }

    @property
    def endpoint(self) -> str:
        """The endpoint that the dashboard is given."""
        return self.nodes["node1"].endpoint

    def _handler_for(self, node_id: str) -> Callable[[ReceivedRequest], Reply | Act]:
        def respond(seen: ReceivedRequest) -> Reply | Act:
            if node_id in self.dead:
                return Act.CLOSE
            if seen.target != "/status":
                return problem(404, "not_found")  # like a node without events or keys
            others = {each: 0 for each in self.nodes if each != node_id}
            document = status(node_id, self.leader_id, others)
            document["http_address"] = self.nodes[node_id].endpoint
            for peer in document["peers"]:
                peer["http_address"] = self.nodes[peer["id"]].endpoint
                peer["connected"] = peer["id"] not in self.dead
            return json_reply(document)

        return respond


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    """Yield the nodes shared by this module. A test that changes them must restore them."""
    with ExitStack() as stack:
        yield Cluster(stack)


@contextmanager
def dashboard(cluster: Cluster, *flags: str, **environ: str) -> Iterator[Terminal]:
    """Start the dashboard on a terminal and wait until it shows the cluster."""
    arguments = ("dashboard", "--endpoints", cluster.endpoint, *flags)
    with Terminal(*arguments, size=(100, 30), **environ) as terminal:
        terminal.shows("node2 leads")
        terminal.shows("3 of 3 voters up")
        yield terminal


def is_quiet(terminal: Terminal, seconds: float) -> bool:
    """Return whether the dashboard writes little and uses little CPU for this long."""
    terminal.read(1.0)
    before = cpu_seconds(terminal.process.pid)
    written = terminal.read(seconds)
    used_seconds = cpu_seconds(terminal.process.pid) - before
    return len(written) < seconds * 200 and used_seconds < seconds * 0.05


def test_the_dashboard_is_quiet_responsive_resizable_and_restores_the_terminal(
    cluster: Cluster,
) -> None:
    with dashboard(cluster) as terminal:
        # A busy machine delays the first frames, and makes the fake nodes respond late.
        eventually("it is quiet for 3 s", lambda: is_quiet(terminal, 3.0), 60)
        latencies = []
        for _ in range(5):
            terminal.type("\x1bOR")  # F3
            terminal.shows("No events")
            with Stopwatch() as watch:
                terminal.type("\x1b")
                terminal.shows("WRITES")
            latencies.append(watch.seconds)
        assert min(latencies) < 0.25  # curses would take a second
        terminal.type("\x1b[<0;38;1M\x1b[<0;38;1m")  # a click on a tab
        terminal.shows("not_found")
        terminal.type("\x1b")
        for columns, lines in ((80, 24), (40, 12), (20, 3), (120, 40)):
            terminal.resize(columns, lines)
            terminal.shows("node2 leads"[: columns - 6])
        assert b"\x1b[2J" not in terminal.read(1.5)  # the screen is not cleared repeatedly
        terminal.shows("? Help")
        terminal.type("q")
        assert terminal.end() == 0
        assert terminal.is_restored


def seconds_until(terminal: Terminal, text: str) -> float:
    """Wait for a text, and return how long that would have taken on an idle machine."""
    with Stopwatch() as watch:
        terminal.shows(text)
    return watch.seconds


def test_a_killed_leader_and_its_successor_are_shown_within_two_refreshes(
    cluster: Cluster,
) -> None:
    with dashboard(cluster) as terminal:
        try:
            cluster.dead.add("node2")
            assert seconds_until(terminal, "○ node2") < 2 * REFRESH_SECONDS + BUSY_SECONDS
            assert "2 of 3 voters up" in terminal.text
            cluster.leader_id = None
            terminal.shows("No leader")
            cluster.leader_id = "node3"
            assert seconds_until(terminal, "node3 leads") < 2 * REFRESH_SECONDS + BUSY_SECONDS
        finally:
            cluster.dead.clear()
            cluster.leader_id = "node2"
        assert seconds_until(terminal, "● node2") < 5 * REFRESH_SECONDS + BUSY_SECONDS


KEYS = [
    *"jkgG/vedpr?:12345 '\"x\xe9\u8ba1",
    *("\x1b", "\r", "\t", "\x7f", "\x13", "\x15", "\x1b[A", "\x1b[B", "\x1b[Z", "\x1b[5~"),
    *("\x1bOP", "\x1bOQ", "\x1bOR", "\x1bOS", "\x1b[15~", "\x1b[<0;9;9M"),
]


def test_random_keys_invalid_bytes_and_resizes_do_not_crash_it(cluster: Cluster) -> None:
    rng = random.Random(7)
    with dashboard(cluster) as terminal:
        for _ in range(60):
            for _ in range(40):
                terminal.type(rng.choice(KEYS))
                terminal.read(0.002)  # Without a pause, they would all be one paste.
            terminal.type(bytes(rng.choices(range(128, 256), k=3)))
            terminal.resize(rng.randrange(1, 150), rng.randrange(1, 50))
            terminal.read(0.08)
        terminal.resize(100, 30)

        def quit_once() -> bool:
            terminal.type("\x1b\x1b\x1b\x1bq")  # Right after the others, they count as pasted.
            terminal.read(0.5)
            return terminal.process.poll() is not None

        eventually("the dashboard quits", quit_once)
        assert terminal.end() == 0
        assert terminal.is_restored


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_restores_the_terminal(cluster: Cluster, number: signal.Signals) -> None:
    """The exit code is 128 plus the signal. This also checks ``--ascii`` and ``NO_COLOR``."""
    with dashboard(cluster, "--ascii", NO_COLOR="1") as terminal:
        terminal.process.send_signal(number)
        assert terminal.end() == 128 + number
        assert terminal.is_restored
        assert terminal.written.isascii()
        assert b"\x1b[38" not in terminal.written


def test_the_dashboard_exits_when_its_terminal_closes(cluster: Cluster) -> None:
    with dashboard(cluster) as terminal:
        terminal.hang_up()
        assert terminal.process.wait(60) == 1


def test_a_closed_terminal_is_not_treated_as_resized(monkeypatch: pytest.MonkeyPatch) -> None:
    """Reopening it would fail."""

    def gone(*_: object) -> os.terminal_size:
        raise OSError

    terminal = OurTerminal("dark", ascii_only=False)
    terminal._known_size = os.terminal_size((100, 30))
    monkeypatch.setattr(os, "get_terminal_size", gone)
    terminal.handle_resize()
    assert terminal._known_size == (100, 30)


def test_an_exception_restores_the_terminal_and_is_readable() -> None:
    program = (
        "from anchor.tui.terminal import Terminal\n"
        "with Terminal('dark', ascii_only=False): raise RuntimeError('a fault')"
    )
    with Terminal(command=(sys.executable, "-c", program)) as terminal:
        assert terminal.end() == 1
        assert terminal.is_restored
        assert "RuntimeError: a fault" in terminal.text


@pytest.mark.parametrize(
    ("name", "reason"),
    [
        ("dumb", "TERM=dumb lacks required capabilities"),
        ("vt220", "TERM=vt220 lacks required capabilities"),
        ("nonsense", "try TERM=xterm-256color"),
    ],
)
def test_an_unsupported_terminal_gets_a_one_line_error_with_a_hint(name: str, reason: str) -> None:
    with Terminal("dashboard", TERM=name, size=(150, 30)) as terminal:
        assert terminal.end() == 1
        assert reason in terminal.text
        assert "Use the status and members subcommands instead." in terminal.text
        assert len(terminal.text.split()) < 20


def test_running_without_a_terminal_gets_a_one_line_error() -> None:
    result = run("dashboard")
    assert result.returncode == 1
    assert result.stderr.decode() == (
        "anchor: dashboard: this is not a terminal. "
        "Use the status and members subcommands instead.\n"
    )


def test_the_parts_of_a_paste_without_brackets_are_joined(monkeypatch: pytest.MonkeyPatch) -> None:
    parts = [b"a\r", b"\nb\r", b"q"]
    monkeypatch.setattr("anchor.tui.terminal.select", SimpleNamespace(select=lambda *_: [parts]))
    monkeypatch.setattr(OurTerminal, "_pending_events", lambda _: map(KeyboardEvent, parts.pop(0)))
    (pasted,) = OurTerminal.__new__(OurTerminal).input()
    assert pasted.text == "a\nb\nq"


def cpu_seconds(pid: int) -> float:
    """Return the CPU seconds that a process has used (Linux only)."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def test_the_diagnostics_open_in_ascii_and_report_a_failed_request(cluster: Cluster) -> None:
    with dashboard(cluster, "--ascii", "--read-only") as terminal:
        terminal.type("\x1b[18~")  # F7
        terminal.shows("doctor failed")
        terminal.type("h")
        terminal.shows("bench failed")
        terminal.shows("< > switch")
        assert terminal.written.isascii()
