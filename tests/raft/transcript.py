"""A small language for data-driven cluster scenarios and their expected output.

In a transcript, ``# ...`` is a comment and ``> ...`` is a command. The lines below a command, up to
the next blank line, comment or command, are the events that it must cause, in order.

=============================  ================================================================
``cluster 3 [learners n4]``    start the voters n1, n2 and n3 (and learners)
``cluster 3 uncached``         the same, with the log cache disabled
``elect n1``                   elect n1 and apply its no-op everywhere, without output
``add n4``                     start an empty server that is not a member
``tick n1 5``                  tick only n1 (``all`` ticks every server)
``tick n1 until candidate``    tick n1 until it has that role
``deliver [n1 [n2]]``          deliver messages (from n1, to n2) until none is left
``run 5``                      tick all servers five times, delivering messages without output
``cut n1 n2``, ``heal``        drop messages from n1 to n2 (one way); restore all links
``isolate n1``                 partition n1 in both directions
``hold n1 n2``, ``release``    delay messages from n1 to n2; release them
``lose``                       drop all messages in flight
``repeat``                     duplicate all messages in flight
``propose n1 x y``             propose the commands x and y to n1
``read n1 why``, ``lease n1``  request a ReadIndex with context ``why``; show the lease
``transfer n1 n2``             transfer leadership from n1 to n2
``change n1 n1 n2 [learners]`` propose to n1 that n1 and n2 are the voters (and others learners)
``disk n1 slow`` / ``fast``    whether n1's writes wait for ``persist n1 [count]``
``crash n1``, ``restart n1``   lose all state that is not durable; restart from the disk
``compact n1``                 take a snapshot on n1 and drop its log
``status``                     show one line per server
=============================  ================================================================
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace

from anchor.raft import (
    AppendEntries,
    AppendEntriesResponse,
    Configuration,
    Entry,
    EntryKind,
    InstallSnapshot,
    InstallSnapshotResponse,
    Message,
    RaftError,
    Ready,
    RequestVote,
    RequestVoteResponse,
    TimeoutNow,
)
from tests.support.raft.harness import Cluster, configuration
from tests.support.raft.invariants import Checker
from tests.support.raft.network import MessageFilter, between
from tests.support.raft.server import OPTIONS, Server


def entry_text(entry: Entry) -> str:
    """Format an entry: ``3@2 x`` is index 3, term 2, command x."""
    if entry.kind is EntryKind.COMMAND:
        text = entry.payload.decode()
    elif entry.kind is EntryKind.NOOP:
        text = "no-op"
    else:
        text = "configuration"
    return f"{entry.index}@{entry.term} {text}"


def configuration_text(config: Configuration) -> str:
    """Format a configuration."""
    text = " ".join(sorted(config.voters)) or "no voters"
    if config.voters_outgoing:
        text += " + outgoing " + " ".join(sorted(config.voters_outgoing))
    if config.learners:
        text += " + learners " + " ".join(sorted(config.learners))
    return text


def message_text(message: Message) -> str:
    """Format a message with its sender and recipient."""
    match message:
        case RequestVote():
            kind = "requests a pre-vote" if message.pre_vote else "requests a vote"
            by = ", as a transfer" if message.leadership_transfer else ""
            text = f"{kind} for term {message.term}, log ends {_last(message)}{by}"
        case RequestVoteResponse():
            kind = "pre-vote" if message.pre_vote else "vote"
            outcome = "grants" if message.vote_granted else "rejects"
            text = f"{outcome} the {kind}, term {message.term}"
        case AppendEntries():
            entries = ", ".join(entry_text(e) for e in message.entries) or "nothing"
            after = f"{message.prev_log_index}@{message.prev_log_term}"
            text = f"appends {entries} after {after}, commit {message.commit_index}"
        case AppendEntriesResponse(success=True):
            text = f"acknowledges up to {message.match_index}"
        case AppendEntriesResponse():
            text = f"rejects entries after {message.rejected_index}, term {message.term}"
        case InstallSnapshot():
            at = message.snapshot
            text = f"sends a snapshot up to {at.last_included_index}@{at.last_included_term}"
        case InstallSnapshotResponse():
            text = f"has the snapshot, up to {message.match_index}"
        case TimeoutNow():
            text = "sends TimeoutNow"
        case _:
            text = repr(message)
    return f"{message.sender} -> {message.recipient}: {text}"


def _last(message: RequestVote) -> str:
    return f"{message.last_log_index}@{message.last_log_term}"


class EventRecorder(Checker):
    """Records the events of all servers as lines of text."""

    def __init__(self) -> None:
        self.lines: list[str] = []
        self._known: dict[str, tuple[object, ...]] = {}

    def take(self) -> list[str]:
        """Return the lines recorded since the last call."""
        lines, self.lines = self.lines, []
        return lines

    def ready(self, server: Server, ready: Ready) -> None:
        """Record the snapshot, entries and reads of a Ready."""
        self._record_role(server)
        if ready.snapshot is not None:
            at = ready.snapshot.snapshot.last_included_index
            self.lines.append(f"  {server.id} installs the snapshot up to {at}")
        if ready.entries:
            entries = ", ".join(entry_text(e) for e in ready.entries)
            self.lines.append(f"  {server.id} writes {entries}")
        for read in ready.reads:
            self.lines.append(f"  {server.id} may serve {read.context} at {read.index}")
        for context in ready.aborted_reads:
            self.lines.append(f"  {server.id} aborts read {context}")

    def applied(self, server: Server, entry: Entry) -> None:
        """Record an applied entry."""
        self.lines.append(f"  {server.id} applies {entry_text(entry)}")

    def changed(self, server: Server) -> None:
        """Record a change of role."""
        self._record_role(server)

    def _record_role(self, server: Server) -> None:
        raft = server.raft
        role = raft.role.value.replace("_", "-")
        now = (role, raft.term, raft.leader_id)
        if self._known.get(server.id, now) != now:
            leader = f" of {raft.leader_id}" if raft.leader_id not in (None, server.id) else ""
            self.lines.append(f"  {server.id} is {role}{leader} in term {raft.term}")
        self._known[server.id] = now


def _link(ids: Sequence[str]) -> MessageFilter:
    """Match messages from the first ID, and to the second if given."""
    sender, recipient, *_ = [*ids, None, None]
    return between(sender, recipient)


class Interpreter:
    """A cluster driven by the commands of a transcript."""

    def __init__(self) -> None:
        self.cluster = Cluster(1)
        self.recorder = EventRecorder()
        self.handlers: dict[str, Callable[[list[str]], object]] = {
            "cluster": self._cluster,
            "elect": self._elect,
            "add": lambda ids: self._watch([self.cluster.add(i) for i in ids]),
            "tick": self._tick,
            "deliver": self._deliver,
            "run": lambda words: self.cluster.run(int(words[0])),
            "cut": lambda ids: self.cluster.network.cut(*ids),
            "heal": lambda _: self.cluster.heal(),
            "isolate": lambda ids: self.cluster.isolate(*ids),
            "hold": lambda ids: self.cluster.network.hold(_link(ids)),
            "release": lambda _: self.cluster.network.release(),
            "lose": lambda _: self.cluster.network.drop(),
            "repeat": lambda _: self.cluster.network.duplicate(),
            "propose": lambda words: self._server(words).propose(
                *[word.encode() for word in words[1:]]
            ),
            "read": self._read,
            "lease": self._lease,
            "transfer": lambda ids: self._server(ids).transfer_leadership(ids[1]),
            "change": self._change,
            "disk": lambda words: setattr(self._server(words), "auto_persist", words[1] == "fast"),
            "persist": lambda words: self._server(words).persist(*map(int, words[1:])),
            "crash": lambda ids: self.cluster.crash(*ids),
            "restart": lambda ids: self.cluster.restart(*ids),
            "compact": lambda ids: self._server(ids).compact(),
            "status": lambda _: self._status(),
        }

    def execute(self, command: str) -> list[str]:
        """Execute a command and return its output."""
        name, *words = command.split()
        try:
            self.handlers[name](words)
        except RaftError as error:
            self.recorder.lines.append(f"  rejected: {type(error).__name__}")
        return self.recorder.take()

    def _server(self, words: Sequence[str]) -> Server:
        return self.cluster[words[0]]

    def _watch(self, servers: Sequence[Server]) -> None:
        for server in servers:
            server.observers = [*server.observers, self.recorder]
            self.recorder.changed(server)

    def _cluster(self, words: list[str]) -> None:
        options = OPTIONS
        if words[-1] == "uncached":
            words, options = words[:-1], replace(OPTIONS, max_log_cache_bytes=0)
        self.cluster = Cluster(int(words[0]), learners=words[2:], options=options)
        self._watch(self.cluster.up())

    def _elect(self, words: list[str]) -> None:
        self.cluster.elect(words[0])
        self.cluster.run(4)
        self.recorder.take()

    def _tick(self, words: list[str]) -> None:
        if words[0] == "all":
            self.cluster.tick(int(words[1]))
        elif words[1] == "until":
            server = self._server(words)
            for _ in range(100):
                if server.raft.role.value == words[2].replace("-", "_"):
                    return
                server.tick()
            raise AssertionError(f"{words[0]} never became {words[2]}")
        else:
            self._server(words).tick(int(words[1]))

    def _deliver(self, ids: list[str]) -> None:
        while (message := self.cluster.network.next(_link(ids))) is not None:
            self.recorder.lines.append(message_text(message))
            self.cluster.deliver_message(message)

    def _read(self, words: list[str]) -> None:
        server = self._server(words)
        self.cluster.invariants.reads.on_request(server, words[1])
        server.read_index(words[1])

    def _lease(self, words: list[str]) -> None:
        valid = self.cluster.invariants.reads.lease(self._server(words))
        self.recorder.lines.append(f"  {words[0]} has {'a' if valid else 'no'} lease")

    def _change(self, words: list[str]) -> None:
        leader, *members = words
        split = members.index("learners") if "learners" in members else len(members)
        target = configuration(members[:split], learners=members[split + 1 :])
        self.cluster[leader].propose_configuration(target)

    def _status(self) -> None:
        for server in self.cluster.servers.values():
            if not server.up:
                self.recorder.lines.append(f"  {server.id} is down")
                continue
            raft, written = server.raft, server.disk.written
            log = " ".join(str(term) for term in server.log_terms()) or "empty"
            self.recorder.lines.append(
                f"  {server.id} {raft.role.value.replace('_', '-')} term {raft.term}"
                f" log from {written.first_index}: {log}; commit {raft.commit_index};"
                f" {configuration_text(raft.configuration)}"
            )


def play(text: str) -> str:
    """Run the commands in ``text`` and return the transcript with the actual output."""
    interpreter = Interpreter()
    lines: list[str] = []
    in_log = False
    for line in text.splitlines():
        if line.startswith("> "):
            lines += [line, *interpreter.execute(line[2:])]
            in_log = True
        elif not line or line.startswith("#"):
            lines.append(line)
            in_log = False
        else:
            assert in_log, f"neither command, comment nor log: {line!r}"
    return "\n".join(lines) + "\n"
