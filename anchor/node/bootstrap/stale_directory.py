"""An older copy of a data directory that was put back: how it is noticed, and what becomes of it.

A machine's snapshot, or a backup of the files of ``--dir``, is a disk that has forgotten what it
promised since: acknowledged writes, votes. It could help to elect a leader that lacks the former,
and nobody would see it. But the others remember (:mod:`anchor.raft.peer_acks`), each what it was
promised since its own start; and whoever leads tells the others whose disks have what
(:mod:`anchor.node.membership.corruption_check`), since it may be gone when that is needed. So

1. whoever starts asks all others before it takes part, and waits for their answers for about an
   election timeout at most;
2. then it goes on asking, ever more seldom, since one that remembers may have been away, and since
   a machine that was put back as it ran does not start;
3. a directory that has forgotten anything gets another incarnation, durably, and the node stops.
   From then on it is a lost disk to everybody, older versions included: no member listens to it,
   and its vote counts nowhere;
4. ``--replace`` lets it in again as the newcomer that it is, with what it holds. That is a log as a
   member has it that was away: what of it is committed stays, the rest is overruled. As a newcomer
   it has no vote until it has all there is.

Nobody finds out where nobody remembers: a cluster of one, all members put back at once, or those
who remember lost or restarted since.

A copy that is started while the directory itself is in use is found out even if it has forgotten
nothing: somebody answers for its disk before it answers itself.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

import gevent

from anchor.storage import StorageError
from anchor.storage.recovery import configuration_in_force
from anchor.transport import Identification, TransportError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from anchor.node.dependencies import Parts
    from anchor.node.events import Events
    from anchor.raft import Configuration, Raft
    from anchor.settings import Settings
    from anchor.storage import DataDirectory

    Identify = Callable[[str, float], Identification]  # at an address, within so many seconds

FIRST_PAUSE_SECONDS = 0.5
PAUSE_SECONDS_MAX = 10.0
CALL_SECONDS = 1.0
START_SECONDS_MAX = 3.0  # of a start that waits for who is gone, however slow the links may be


def check(directory: DataDirectory, settings: Settings, identify: Identify) -> list[Identification]:
    """Let nobody start on an older copy as the member that it is a copy of. Blocking.

    Raises StorageError, unless the settings say that it shall take that member's place. Gives what
    the others said of themselves.
    """
    answers: list[Identification] = []
    node_id, log = settings.node_id, directory.log
    configuration, _ = configuration_in_force(log)
    others = others_of(configuration, settings.address, settings.peers)
    identity = directory.identity
    if identity.forgotten and configuration.has_disk(node_id, identity.incarnation):
        directory.be_let_in()  # it was already, and stopped before it could say so
    if not directory.identity.forgotten:
        # The hub's time is that of before the directory was opened: all timeouts would be over.
        gevent.get_hub().loop.update_now()
        seconds = max(CALL_SECONDS, settings.election_timeout_ms / 1000)
        answers = ask(identify, others, min(seconds, START_SECONDS_MAX))
        if (twin := twin_among(answers, node_id, identity.incarnation)) is not None:
            raise StorageError(runs_twice(twin, settings.address))
        forgotten = what_is_forgotten(answers, node_id, log.hard_state().term, log.last_index())
        if forgotten:
            directory.disown(forgotten)
    if directory.identity.forgotten and not settings.replace:
        raise StorageError(complaint(directory, settings.peers or others))
    return answers


class OldCopy:
    """Goes on asking the others while the node runs."""

    def __init__(
        self,
        parts: Parts,
        die: Callable[[str], None],
        heard: Callable[[list[Identification]], None] = lambda _answers: None,
    ) -> None:
        """``heard`` gets what the others say of themselves, each time."""
        self._raft = parts.raft
        self._transport = parts.transport
        self._directory = parts.directory
        self._itself = parts.itself
        self._peers = parts.peers
        self._die = die
        self._heard = heard

    def run(self) -> None:
        """Ask until the node ends, or has to."""
        pause_seconds = FIRST_PAUSE_SECONDS
        while True:
            gevent.sleep(pause_seconds)
            pause_seconds = min(2 * pause_seconds, PAUSE_SECONDS_MAX)
            raft = self._raft
            others = others_of(raft.configuration, self._itself.address, self._peers)
            answers = ask(self._transport.identify, others, CALL_SECONDS)
            self._heard(answers)
            # Its values of now: the answers may count what it has promised since it asked.
            forgotten = what_is_forgotten(answers, raft.id, raft.term, raft.last_log_index)
            if forgotten:
                self._directory.disown(forgotten)  # on the hub: nothing is promised meanwhile
                self._die(complaint(self._directory, self._peers or others))
                return


def say_who_denies(raft: Raft, events: Events) -> None:
    """As leader: say whose disk has forgotten something while its node was running.

    Or while it was of an older version, which does not ask.
    """
    for member_id, index in raft.take_denied().items():
        events.say(
            "membership",
            f"{member_id} has lost entry {index}, which it had confirmed: an older copy of its "
            "disk was put back. It gets what it lacks again, but may have forgotten a vote: start "
            "it with an empty --dir and --replace",
            logging.WARNING,
        )


def others_of(configuration: Configuration, own: str, peers: Iterable[str]) -> list[str]:
    """Give the addresses of all others that are known; of peers too, for an empty copy."""
    members = {member.address for member in configuration.members.values()}
    return sorted({*members, *peers} - {own, ""})


def ask(identify: Identify, addresses: Iterable[str], seconds: float) -> list[Identification]:
    """Ask all at once; gives the answers that come in time."""

    def ask_one(address: str) -> Identification | None:
        try:
            return identify(address, seconds)
        except TransportError:
            return None

    asking = [gevent.spawn(ask_one, address) for address in addresses]
    gevent.joinall(asking, timeout=seconds)
    gevent.killall(asking)
    return [asked.value for asked in asking if isinstance(asked.value, Identification)]


def what_is_forgotten(
    answers: Iterable[Identification], node_id: str, term: int, last_index: int
) -> str:
    """Say which promise of a node with this term and log another remembers; empty: it kept all."""
    for answer in answers:
        remembered = answer.remembered
        if not remembered.is_forgotten_by(term, last_index):
            continue
        index = max(remembered.match_index, remembered.committed_index)
        if last_index < index:
            return (
                f"{answer.member_id} remembers that {node_id} had entry {index}, "
                f"and its log ends at {last_index}"
            )
        return (
            f"{answer.member_id} remembers {node_id} in term {remembered.term}, "
            f"and its disk knows of none after {term}"
        )
    return ""


def complaint(directory: DataDirectory, addresses: Iterable[str]) -> str:
    """Say what is wrong with the directory, and what to do.

    ``addresses`` are its peers as they were given, if they were: the members are the same nodes,
    maybe under other names.
    """
    return (
        f"{directory.identity.forgotten}: {directory.path} is an older copy that was put back, or "
        "its disk has lost what it synced. Start it once with --replace --peers "
        f"{','.join(addresses)}"
    )


def twin_among(
    answers: Iterable[Identification], node_id: str, incarnation: int
) -> Identification | None:
    """Find who answers for a disk."""
    own = (node_id, incarnation)
    return next((each for each in answers if (each.member_id, each.incarnation) == own), None)


def runs_twice(twin: Identification, address: str) -> str:
    """Say what is wrong if there is one, and what to do."""
    return (
        f"{twin.member_id} runs at {twin.address} already, on the data directory that this is a "
        f"copy of, and no member may run twice: stop that one first, or start {address} on an "
        "empty --dir, under another --id"
    )
