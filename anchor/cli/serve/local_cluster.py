"""``--cluster N``: a local test cluster whose nodes are child processes of one supervisor.

Each child is an ordinary node with its own data directory, and the same command restarts the nodes
with their data. The supervisor takes no part in Raft. It starts the children, forwards their
output, prints example commands once all are ready, and stops them on a signal.

Signals, child exits and readiness arrive as events in one queue, which only the main thread
handles.
"""

from __future__ import annotations

import contextlib
import errno
import os
import queue
import shlex
import signal
import sys
import threading
import time
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from anchor.agent.runner.command import describe_exit
from anchor.cli.options.options import SETTING_OPTIONS, SUPERVISED_VARIABLE
from anchor.cli.serve import preflight
from anchor.cli.serve.children import Child
from anchor.cli.serve.logs import color_enabled
from anchor.cli.terminal.errors import StartError
from anchor.cli.terminal.output import ERROR, OK
from anchor.cli.terminal.streams import OutputError
from anchor.cli.usage.help import program_name
from anchor.client import Client, ClientError
from anchor.client.core.operations.cluster import peers_in
from anchor.security.names import ADMIN_TOKEN_FILE, CA_FILE
from anchor.system import interpreter
from anchor.system.line_writer import LineWriter
from anchor.system.supervisor import STOP_SIGNALS

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from pathlib import Path

    from anchor.cli.parse.actions import RunCluster
    from anchor.documents.status import Status
    from anchor.settings import Settings


STOP_SECONDS = 10.0
SECOND_CTRL_C_SECONDS = 0.3
POLL_SECONDS = 0.1
SLOW_START_SECONDS = 15.0

_COLORS = ("36", "33", "32", "35", "34", "96", "93", "92", "95")


def run(plan: RunCluster) -> int:
    """Run the nodes until a signal stops them, and return the exit code."""
    preflight.check_cluster(plan)
    return LocalCluster(plan, self_command()).run()


def self_command() -> list[str]:
    """Return the command that starts another instance of this program."""
    program = sys.argv[0]
    if os.path.basename(program) == "__main__.py":  # noqa: PTH119 - argv[0] need not be a path
        return [sys.executable, "-m", "anchor"]
    return interpreter.command([program])


def node_arguments(node: Settings, peers: Sequence[str]) -> list[str]:
    """Return the flags that give a child these settings. It inherits no other source of options.

    Values include their units, so that the child does not repeat the missing-unit warning.
    ``peers`` are the addresses of all other nodes.
    """
    flags = {
        "id": node.node_id,
        "port": node.port,
        "http-port": node.http_port,
        "dir": node.directory,
        "host": node.host,
        "advertise": node.address,
        "http-advertise": node.http_address,
    }
    for option in SETTING_OPTIONS:
        value = getattr(node, option.setting)
        if value != option.default:
            flags[option.name] = option.format(value)
    flags.setdefault("log-format", "text")  # a child writes to a pipe, where "auto" means JSON
    if node.credentials is not None:
        flags["secure"] = node.credentials.certificate.parent
    if peers:
        # All nodes bootstrap together. A first node that lost its directory then finds the others
        # instead of bootstrapping a second cluster.
        flags |= {"peers": ",".join(peers), "bootstrap-expect": len(peers) + 1}
    return [f"--{name}={value}" for name, value in flags.items()]


@dataclass(frozen=True, slots=True)
class _Ready:
    """All nodes are voters and agree on the leader."""

    leader: str
    has_witness: bool = False


@dataclass(frozen=True, slots=True)
class _SlowStart:
    """The nodes are still not ready after ``SLOW_START_SECONDS``."""

    reason: str


@dataclass(frozen=True, slots=True)
class _OutputBroken:
    """Standard output was closed by its reader, or a write to it failed."""


@dataclass(slots=True)
class LocalCluster:
    """Starts the child processes and supervises them until they exit."""

    plan: RunCluster
    command: Sequence[str]
    _events: queue.SimpleQueue[object] = field(default_factory=queue.SimpleQueue)  # reentrant
    _children: list[Child] = field(default_factory=list)
    _running: set[str] = field(default_factory=set)  # children whose exit has not been handled
    _output: LineWriter = field(init=False)
    _color: bool = False
    _started: float = field(default_factory=time.monotonic)
    _ready: bool = False
    _has_witness: bool = False
    _stopped_at: float = 0.0
    _stop_deadline: float | None = None
    _failed: bool = False

    def run(self) -> int:
        """Start, supervise and stop the nodes; return the exit code."""
        is_terminal = sys.stdout.isatty()
        self._color = is_terminal and color_enabled(os.environ)
        self._output = LineWriter(sys.stdout.fileno(), lambda: self._events.put(_OutputBroken()))
        for number in STOP_SIGNALS:
            if number == signal.SIGHUP and signal.getsignal(number) == signal.SIG_IGN:
                continue  # started with nohup
            signal.signal(number, lambda number, _: self._events.put(signal.Signals(number)))
        try:
            self._start()
            while self._running:
                self._handle(self._next_event())
        finally:
            for child in self._children:
                child.kill()
            for number in STOP_SIGNALS:
                signal.signal(number, signal.SIG_IGN)  # only cleanup remains
            for child in self._children:
                child.finish_output(1.0)
            self._output.drain(2.0)
        error = self._output.error
        # A reader that has left, or a terminal that has hung up, is a request to stop.
        if error is not None and error.errno != errno.EPIPE and not is_terminal:
            raise OutputError("standard output", error)
        return ERROR if self._failed else OK

    def _start(self) -> None:
        environ = _environment_for_children(os.environ, color=self._color)
        for node in self.plan.nodes:
            peers = [other.address for other in self.plan.nodes if other is not node]
            command = [*self.command, *node_arguments(node, peers)]
            try:
                self._children.append(Child(node.node_id, command, environ))
            except OSError as error:
                raise StartError(f"{command[0]}: cannot start a node: {error}.") from None
            self._running.add(node.node_id)
        # Start threads only now: forking a multi-threaded process is unsafe.
        for child in self._children:
            child.watch(self._forward_line, self._events.put)
        threading.Thread(target=self._await_readiness, daemon=True, name="readiness").start()

    def _next_event(self) -> object:
        """Return the next event, or None at the deadline for stopping."""
        while self._stop_deadline is None or time.monotonic() < self._stop_deadline:
            # The handler of a signal that arrives just before the wait runs only after it.
            with contextlib.suppress(queue.Empty):
                return self._events.get(timeout=0.5)
        return None if self._events.empty() else self._events.get()

    def _handle(self, event: object) -> None:
        match event:
            case signal.Signals() | _OutputBroken() if self._stop_deadline is None:
                self._stop("stopping the nodes; press Ctrl-C again to kill them")
            case signal.SIGINT if self._is_second_ctrl_c():
                self._kill("killed the nodes")
            case None:
                self._kill(f"killed the nodes that did not stop within {STOP_SECONDS:.0f} s")
            case Child() as child:  # it has exited
                self._on_child_exit(child)
            case _Ready(leader, has_witness) if self._stop_deadline is None:
                self._ready, self._has_witness = True, has_witness
                self._print_examples(leader)
            case _SlowStart(reason) if self._stop_deadline is None:
                self._print(f"not ready yet: {reason}")

    def _stop(self, reason: str) -> None:
        self._print(reason)
        self._stopped_at = time.monotonic()
        self._stop_deadline = self._stopped_at + STOP_SECONDS
        for child in self._children:
            child.stop()

    def _is_second_ctrl_c(self) -> bool:
        """Return whether this SIGINT is a second Ctrl-C rather than a duplicate from timeout(1)."""
        return time.monotonic() > self._stopped_at + SECOND_CTRL_C_SECONDS

    def _kill(self, reason: str) -> None:
        if self._running:
            self._print(reason)
            self._failed = True
        self._stop_deadline = time.monotonic() + STOP_SECONDS
        for child in self._children:
            child.kill()

    def _on_child_exit(self, child: Child) -> None:
        self._running.discard(child.name)
        code = child.exit_code or 0
        if self._stop_deadline is not None:
            if code != 0 and not self._failed:
                self._failed = True
                self._print(f"{child.name} {describe_exit(code)} while stopping")
            return
        running = len(self._running)
        if not self._ready:
            self._failed = True
            self._stop(f"{child.name} {describe_exit(code)} before the cluster was ready; stopping")
        elif running == 0:
            self._failed = True
            self._print(f"{child.name} {describe_exit(code)}; no nodes are left")
        else:
            has_quorum = 2 * running + self._has_witness > len(self._children)
            consequence = "the others keep running" if has_quorum else "quorum is lost"
            self._print(f"{child.name} {describe_exit(code)}; {consequence}")

    def _await_readiness(self) -> None:
        """Poll all nodes until they form one cluster. Runs in its own thread."""
        nodes = self.plan.nodes
        warn_at = self._started + SLOW_START_SECONDS
        endpoints = [f"{self._scheme}://{node.http_address}" for node in nodes]
        ca, token_file = self._credential_files()
        with Client(endpoints, sessions=False, ca=ca, token_file=token_file) as client:
            while True:
                statuses = {node.node_id: _fetch_status(client, node) for node in nodes}
                reason = not_ready_reason(statuses)
                if not reason and (status := statuses[nodes[0].node_id]):
                    self._events.put(_Ready(str(status["leader_id"]), "witness" in status))
                    return
                if time.monotonic() > warn_at:
                    self._events.put(_SlowStart(reason))
                    warn_at = time.monotonic() + SLOW_START_SECONDS
                time.sleep(POLL_SECONDS)

    @property
    def _scheme(self) -> str:
        return "http" if self.plan.nodes[0].credentials is None else "https"

    def _credential_files(self) -> tuple[Path, Path] | tuple[None, None]:
        """Return the CA and admin token files, which are next to the node directories."""
        credentials = self.plan.nodes[0].credentials
        if credentials is None:
            return None, None
        directory = credentials.certificate.parent.parent
        return directory / CA_FILE, directory / ADMIN_TOKEN_FILE

    def _print_examples(self, leader: str) -> None:
        nodes = self.plan.nodes
        first, last = nodes[0].http_address, nodes[-1].http_address
        curl, flags = "curl", ""
        ca, token_file = self._credential_files()
        if ca is not None:
            ca_word, token_word = shlex.quote(str(ca)), shlex.quote(str(token_file))
            curl += f' --cacert {ca_word} -H "Authorization: Bearer $(cat {token_word})"'
            flags = f" --ca {ca_word} --token-file {token_word}"
        endpoints = ",".join(node.http_address for node in nodes)
        program = program_name(sys.argv[0])
        seconds = time.monotonic() - self._started
        console = (
            [] if nodes[0].no_ui else [f"anchor: The console is at {self._scheme}://{first}/ui/"]
        )
        for line in (
            f"anchor: {len(nodes)} nodes are ready after {seconds:.1f} s; {leader} is leader. Try:",
            f"  {curl} -X POST {self._scheme}://{first}/kv/mykey -d 'myvalue'",
            f"  {curl} {self._scheme}://{last}/kv/mykey",
            f"  {program} put mykey myvalue --endpoints {first}{flags}",
            f"  {program} get mykey --endpoints {last}{flags}",
            f"  {program} status --endpoints {endpoints}{flags}",
            f"  {program} doctor --endpoints {endpoints}{flags}",
            *([f"  {program} witness status --endpoints {endpoints}{flags}"] * self._has_witness),
            *console,
            f"anchor: Ctrl-C stops them; the same command resumes from {self.plan.directory}/.",
        ):
            self._output.write(f"{line}\n".encode(errors="backslashreplace"))

    def _forward_line(self, child: Child, line: bytes) -> None:
        is_json = self.plan.nodes[0].log_format == "json"  # names its node, and must stay valid
        self._output.write((line if is_json else self._prefix(child.name) + line) + b"\n")

    def _prefix(self, name: str) -> bytes:
        width = len(self.plan.nodes[-1].node_id)
        text = f"{name:<{width}} |"
        if self._color:
            names = [node.node_id for node in self.plan.nodes]
            color = _COLORS[names.index(name) % len(_COLORS)]
            text = f"\x1b[{color}m{text}\x1b[0m"
        return f"{text} ".encode()

    def _print(self, line: str) -> None:
        self._output.write(f"anchor: {line}\n".encode(errors="backslashreplace"))


def _environment_for_children(environ: Mapping[str, str], *, color: bool) -> dict[str, str]:
    """Drop the ``ANCHOR_*`` variables, which could conflict with the flags (ANCHOR_CLUSTER)."""
    kept = {name: value for name, value in environ.items() if not name.startswith("ANCHOR_")}
    return {**kept, SUPERVISED_VARIABLE: "colour" if color else "plain"}


def _fetch_status(client: Client, node: Settings) -> Status | None:
    try:
        return client.status(node.http_address, timeout=1.0)
    except ClientError:
        return None


def not_ready_reason(statuses: Mapping[str, Status | None]) -> str:
    """Return why the nodes do not form one ready cluster yet, or "" if they do."""
    if silent := [name for name, status in statuses.items() if status is None]:
        return f"no response from {', '.join(silent)}"
    known = {name: status for name, status in statuses.items() if status is not None}
    if leaderless := [name for name, status in known.items() if not status.get("leader_id")]:
        return f"no leader known to {', '.join(leaderless)}"
    if len({status["leader_id"] for status in known.values()}) > 1:
        return "the nodes disagree about the leader"
    for name, status in known.items():
        absent = set(statuses) - _voters(name, status)
        if absent:
            return f"{name} does not count {', '.join(sorted(absent))} as a voting member"
        if (witness := status.get("witness")) and witness["state"] in {"pending", "unknown"}:
            return f"{name} is waiting for the witness: {witness['error'] or witness['location']}"
    return ""


def _voters(name: str, status: Status) -> set[str]:
    voters = {str(peer.get("id")) for peer in peers_in(status) if peer.get("role") != "learner"}
    return voters | ({name} if status.get("role") not in {"learner", "joining"} else set())
