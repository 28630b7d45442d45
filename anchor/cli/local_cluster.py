"""``--cluster N``: a local test cluster whose nodes are child processes of one supervisor.

Each child is an ordinary node with its own data directory, and the same command restarts the nodes
with their data. The supervisor takes no part in Raft. It starts the children, forwards their
output, prints example commands once all are ready, and stops them on a signal.

Signals, child exits and readiness arrive as events in one queue, which only the main thread
handles.
"""

from __future__ import annotations

import os
import shlex
import signal
import sys
import threading
import time
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from anchor.cli import preflight
from anchor.cli.config.default_workers import workers_of
from anchor.cli.config.options import SUPERVISED_VARIABLE
from anchor.cli.help import program_name
from anchor.cli.logs import wants_colour
from anchor.cli.preflight import StartError
from anchor.cli.process.children import Child, Mailbox, Printer, describe_exit
from anchor.client import Client, ClientError
from anchor.frozen import frozen
from anchor.security.names import ADMIN_TOKEN_FILE, AUTHORITY_FILE

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from pathlib import Path

    from anchor.cli.parse import RunCluster
    from anchor.settings import Settings

OK, ERROR = 0, 1
STOP_SECONDS = 10.0
SECOND_CTRL_C_SECONDS = 0.3
POLL_SECONDS = 0.1
SLOW_START_SECONDS = 15.0

_STOPPERS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
_COLOURS = ("36", "33", "32", "35", "34", "96", "93", "92", "95")


def run(plan: RunCluster) -> int:
    """Run the nodes until a signal stops them, and return the exit code."""
    preflight.check_cluster(plan)
    return Supervisor(plan, node_command()).run()


def node_command() -> list[str]:
    """Return the command that starts another instance of this program."""
    program = sys.argv[0]
    if os.path.basename(program) == "__main__.py":  # noqa: PTH119 - argv[0] need not be a path
        return [sys.executable, "-m", "anchor"]
    return [sys.executable, program]


def arguments_for(node: Settings, peers: Sequence[str]) -> list[str]:
    """Return all of a node's settings as flags, so that no other source can override them.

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
        "election-timeout": f"{node.election_timeout_ms}ms",
        "heartbeat": f"{node.heartbeat_ms}ms",
        "request-timeout": f"{node.request_timeout_ms}ms",
        "max-value-bytes": f"{node.max_value_bytes}B",
        "max-sessions": node.max_sessions,
        "workers": workers_of(node, len(peers) + 1),
        "snapshot-entries": node.snapshot_entries,
        "snapshot-bytes": node.snapshot_bytes,
        "snapshot-rate": node.snapshot_rate,
        "quota-bytes": f"{node.quota_bytes}B",
        "history": f"{node.history_ms}ms",
        "history-bytes": f"{node.history_bytes}B",
        "log-level": node.log_level,
        "log-format": "json" if node.log_format == "json" else "text",
    }
    if node.backup_to is not None:
        flags |= {
            "backup-to": node.backup_to,
            "backup-every": f"{node.backup_every_ms}ms",
            "backup-keep": node.backup_keep,
        }
    if node.backup_then:
        flags["backup-then"] = shlex.join(node.backup_then)
    if node.credentials is not None:
        flags["secure"] = node.credentials.certificate.parent
    if peers:
        # All nodes bootstrap together. A first node that lost its directory then finds the others
        # instead of bootstrapping a second cluster.
        flags |= {"peers": ",".join(peers), "bootstrap-expect": len(peers) + 1}
    return [f"--{name}={value}" for name, value in flags.items()]


@frozen
class _Told:
    """The supervisor received a signal."""

    number: int


@frozen
class _Ended:
    """A child process exited."""

    child: Child


@frozen
class _Ready:
    """All nodes are voters and agree on the leader."""

    leader: str


@frozen
class _Slow:
    """The nodes are still not ready after ``SLOW_START_SECONDS``."""

    why: str


@frozen
class _OutputBroken:
    """Standard output was closed by its reader."""


@dataclass(slots=True)
class Supervisor:
    """Starts the child processes and supervises them until they exit."""

    plan: RunCluster
    command: Sequence[str]
    _events: Mailbox = field(default_factory=Mailbox)
    _children: list[Child] = field(default_factory=list)
    _running: set[str] = field(default_factory=set)  # children whose exit has not been handled
    _printer: Printer = field(init=False)
    _colour: bool = False
    _started: float = field(default_factory=time.monotonic)
    _ready: bool = False
    _stopped_at: float = 0.0
    _stop_by: float | None = None
    _failed: bool = False

    def run(self) -> int:
        """Start, supervise and stop the nodes; return the exit code."""
        self._colour = sys.stdout.isatty() and wants_colour(os.environ)
        self._printer = Printer(sys.stdout.buffer, lambda: self._events.put(_OutputBroken()))
        for number in _STOPPERS:
            if number == signal.SIGHUP and signal.getsignal(number) == signal.SIG_IGN:
                continue  # started with nohup
            signal.signal(number, lambda number, _: self._events.put(_Told(number)))
        self._events.listen_to_signals()
        try:
            self._start()
            while self._running:
                self._handle(self._next_event())
        finally:
            for child in self._children:
                child.kill()
            for number in _STOPPERS:
                signal.signal(number, signal.SIG_IGN)  # only cleanup remains
            self._events.close()
            for child in self._children:
                child.finish_output(1.0)
            self._printer.finish(2.0)
        return ERROR if self._failed else OK

    def _start(self) -> None:
        environ = _environment_for_children(os.environ, colour=self._colour)
        for node in self.plan.nodes:
            peers = [other.address for other in self.plan.nodes if other is not node]
            command = [*self.command, *arguments_for(node, peers)]
            try:
                self._children.append(Child(node.node_id, command, environ))
            except OSError as error:
                raise StartError(f"{command[0]}: cannot start a node: {error}.") from None
            self._running.add(node.node_id)
        # Start threads only now: forking a multi-threaded process is unsafe.
        self._printer.start()
        for child in self._children:
            child.watch(self._pass_on, lambda child: self._events.put(_Ended(child)))
        threading.Thread(target=self._await_readiness, daemon=True, name="readiness").start()

    def _next_event(self) -> object:
        timeout = None if self._stop_by is None else max(0.0, self._stop_by - time.monotonic())
        return self._events.get(timeout)

    def _handle(self, event: object) -> None:
        match event:
            case _Told() | _OutputBroken() if self._stop_by is None:
                self._stop("stopping the nodes; press Ctrl-C again to kill them")
            case _Told(signal.SIGINT) if self._is_second_thought():
                self._kill("killed the nodes")
            case None:
                self._kill(f"killed the nodes that did not stop within {STOP_SECONDS:.0f} s")
            case _Ended(child):
                self._child_ended(child)
            case _Ready(leader) if self._stop_by is None:
                self._ready = True
                self._welcome(leader)
            case _Slow(why) if self._stop_by is None:
                self._say(f"not ready yet: {why}")

    def _stop(self, why: str) -> None:
        self._say(why)
        self._stopped_at = time.monotonic()
        self._stop_by = self._stopped_at + STOP_SECONDS
        for child in self._children:
            child.stop()

    def _is_second_thought(self) -> bool:
        """Return whether this SIGINT is a second Ctrl-C rather than a duplicate from timeout(1)."""
        return time.monotonic() > self._stopped_at + SECOND_CTRL_C_SECONDS

    def _kill(self, why: str) -> None:
        if self._running:
            self._say(why)
            self._failed = True
        self._stop_by = time.monotonic() + STOP_SECONDS
        for child in self._children:
            child.kill()

    def _child_ended(self, child: Child) -> None:
        self._running.discard(child.name)
        code = child.exit_code or 0
        if self._stop_by is not None:
            if code != 0 and not self._failed:
                self._failed = True
                self._say(f"{child.name} {describe_exit(code)} while stopping")
            return
        running = len(self._running)
        if not self._ready:
            self._failed = True
            self._stop(f"{child.name} {describe_exit(code)} before the cluster was ready; stopping")
        elif running == 0:
            self._failed = True
            self._say(f"{child.name} {describe_exit(code)}; no nodes are left")
        else:
            majority = len(self._children) // 2 + 1
            rest = "the others keep running" if running >= majority else "quorum is lost"
            self._say(f"{child.name} {describe_exit(code)}; {rest}")

    # ----------------------------------------------------------------- readiness

    def _await_readiness(self) -> None:
        """Poll all nodes until they form one cluster. Runs in its own thread."""
        nodes = self.plan.nodes
        slow_at = self._started + SLOW_START_SECONDS
        endpoints = [f"{self._scheme}://{node.http_address}" for node in nodes]
        ca, token_file = self._trust()
        with Client(endpoints, sessions=False, ca=ca, token_file=token_file) as client:
            while True:
                answers = {node.node_id: _ask(client, node) for node in nodes}
                why = what_is_missing(answers)
                if not why:
                    leaders = {str(answer["leader_id"]) for answer in answers.values() if answer}
                    self._events.put(_Ready(leaders.pop()))
                    return
                if time.monotonic() > slow_at:
                    self._events.put(_Slow(why))
                    slow_at = time.monotonic() + SLOW_START_SECONDS
                time.sleep(POLL_SECONDS)

    @property
    def _scheme(self) -> str:
        return "http" if self.plan.nodes[0].credentials is None else "https"

    def _trust(self) -> tuple[Path, Path] | tuple[None, None]:
        """Return the CA certificate and admin token files, which are beside the node directories."""
        credentials = self.plan.nodes[0].credentials
        if credentials is None:
            return None, None
        folder = credentials.certificate.parent.parent
        return folder / AUTHORITY_FILE, folder / ADMIN_TOKEN_FILE

    def _welcome(self, leader: str) -> None:
        nodes = self.plan.nodes
        first, last = nodes[0].http_address, nodes[-1].http_address
        curl = "curl"
        ca, token_file = self._trust()
        if ca is not None:
            curl += f' --cacert {ca} -H "Authorization: Bearer $(cat {token_file})"'
        endpoints = ",".join(node.http_address for node in nodes)
        program = program_name(sys.argv[0])
        seconds = time.monotonic() - self._started
        for line in (
            f"anchor: {len(nodes)} nodes are ready after {seconds:.1f} s; {leader} is leader. Try:",
            f"  {curl} -X POST {self._scheme}://{first}/kv/mykey -d 'myvalue'",
            f"  {curl} {self._scheme}://{last}/kv/mykey",
            f"  {program} put mykey myvalue --endpoints {first}",
            f"  {program} get mykey --endpoints {last}",
            f"  {program} status --endpoints {endpoints}",
            f"anchor: Ctrl-C stops them; the same command restarts them from {self.plan.directory}/.",
        ):
            self._printer.line(line.encode(errors="backslashreplace"))

    # ----------------------------------------------------------------- output

    def _pass_on(self, child: Child, line: bytes) -> None:
        if self.plan.nodes[0].log_format == "json":
            self._printer.line(line)  # each line already names its node and must stay valid JSON
            return
        self._printer.line(self._prefix(child.name) + line)

    def _prefix(self, name: str) -> bytes:
        width = len(self.plan.nodes[-1].node_id)
        text = f"{name:<{width}} |"
        if self._colour:
            names = [node.node_id for node in self.plan.nodes]
            colour = _COLOURS[names.index(name) % len(_COLOURS)]
            text = f"\x1b[{colour}m{text}\x1b[0m"
        return f"{text} ".encode()

    def _say(self, line: str) -> None:
        self._printer.line(f"anchor: {line}".encode(errors="backslashreplace"))


def _environment_for_children(environ: Mapping[str, str], *, colour: bool) -> dict[str, str]:
    """Drop the ``ANCHOR_*`` variables, which could conflict with the flags (ANCHOR_CLUSTER)."""
    kept = {name: value for name, value in environ.items() if not name.startswith("ANCHOR_")}
    return {**kept, SUPERVISED_VARIABLE: "colour" if colour else "plain"}


def _ask(client: Client, node: Settings) -> dict[str, Any] | None:
    try:
        return client.status(node.http_address, timeout=1.0)
    except ClientError:
        return None


def what_is_missing(answers: Mapping[str, Mapping[str, Any] | None]) -> str:
    """Return why the nodes do not form one ready cluster yet, or "" if they do."""
    silent = [name for name, answer in answers.items() if answer is None]
    if silent:
        return f"no response from {', '.join(silent)}"
    known = {name: answer for name, answer in answers.items() if answer is not None}
    leaderless = [name for name, answer in known.items() if not answer.get("leader_id")]
    if leaderless:
        return f"no leader known to {', '.join(leaderless)}"
    if len({answer["leader_id"] for answer in known.values()}) > 1:
        return "the nodes disagree about the leader"
    for name, answer in known.items():
        absent = set(answers) - _voters(name, answer)
        if absent:
            return f"{name} does not count {', '.join(sorted(absent))} as a voting member"
    return ""


def _voters(name: str, answer: Mapping[str, Any]) -> set[str]:
    peers = answer.get("peers")
    found = {
        str(peer.get("id"))
        for peer in (peers if isinstance(peers, list) else [])
        if isinstance(peer, dict) and peer.get("role") != "learner"
    }
    return found | ({name} if answer.get("role") not in {"learner", "joining"} else set())
