"""Detects a stale data directory: one that was rolled back to an older copy.

A restored VM snapshot or file backup of ``--dir`` lacks the votes and acknowledgements given since
the copy was made. Such a node could silently help to elect a leader that lacks acknowledged writes.
But each peer records the votes and acknowledgements that it has received since it started
(:mod:`anchor.raft.peer_acks`). The leader also tells the followers which disks hold which entries
(:mod:`anchor.node.membership.corruption_check`), in case it is gone when that is needed. So:

1. A starting node queries all peers before it participates, and waits about one election timeout at
   most for their responses.
2. It keeps querying at growing intervals, because a peer with newer knowledge may have been down,
   and because a VM that is restored while running does not restart.
3. A stale directory durably gets a new incarnation, and the node stops. All members then treat the
   old incarnation as a lost disk and ignore its messages and votes.
4. ``--replace`` adds it back as a new member with its existing data. Its log is treated like that
   of any lagging member: committed entries stay and the rest is overwritten. It does not vote until
   it has caught up.

A rollback goes undetected in a single-node cluster, if all members are rolled back together, or if
all peers that knew the newer state were lost or restarted since. No peer knows what a degraded
leader has committed alone.

A copy that is started while the original is running is detected even if it is not stale, because
another node responds with its id and incarnation.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

import gevent

from anchor.backup.recovery import latest_configuration
from anchor.node.membership.coordinator import RPC_TIMEOUT_SECONDS, try_identify
from anchor.storage import StorageError
from anchor.transport import Identification

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from anchor.node.dependencies import NodeDependencies
    from anchor.node.events import Events
    from anchor.node.membership.coordinator import Identify
    from anchor.raft import Configuration, Raft
    from anchor.settings import Settings
    from anchor.storage import DataDirectory

FIRST_PAUSE_SECONDS = 0.5
MAX_PAUSE_SECONDS = 10.0
MAX_STARTUP_WAIT_SECONDS = 3.0  # longest start-up delay for unreachable peers, even on slow links


def check_directory(
    directory: DataDirectory, settings: Settings, identify: Identify
) -> list[Identification]:
    """Check at start-up that the directory is not stale; return the peers' responses. Blocks.

    Raises StorageError if it is stale and ``--replace`` is not set, or if the member is already
    running elsewhere.
    """
    responses: list[Identification] = []
    node_id, log = settings.node_id, directory.log
    configuration, _ = latest_configuration(log)
    others = peer_addresses(configuration, settings.address, settings.peers)
    identity = directory.identity
    if identity.lost_state and configuration.has_incarnation(node_id, identity.incarnation):
        directory.clear_stale()  # it had rejoined, but stopped before recording that
    if not directory.identity.lost_state:
        # gevent's cached time predates opening the directory, so timeouts would expire at once.
        gevent.get_hub().loop.update_now()
        seconds = max(RPC_TIMEOUT_SECONDS, settings.election_timeout_ms / 1000)
        responses = identify_all(identify, others, min(seconds, MAX_STARTUP_WAIT_SECONDS))
        if (duplicate := find_duplicate(responses, node_id, identity.incarnation)) is not None:
            raise StorageError(duplicate_member_message(duplicate, settings.address))
        lost_state = describe_lost_state(
            responses, node_id, log.hard_state().term, log.last_index()
        )
        if lost_state:
            directory.mark_stale(lost_state)
    if directory.identity.lost_state and not settings.replace:
        raise StorageError(stale_directory_message(directory, settings.peers or others))
    return responses


class StaleDirectoryMonitor:
    """Repeats the stale-directory check while the node runs."""

    def __init__(
        self,
        deps: NodeDependencies,
        die: Callable[[str], None],
        on_responses: Callable[[list[Identification]], None] = lambda _responses: None,
    ) -> None:
        """``on_responses`` receives the peers' responses of each round."""
        self._raft = deps.raft
        self._transport = deps.transport
        self._directory = deps.directory
        self._local = deps.local_member
        self._peers = deps.peers
        self._die = die
        self._on_responses = on_responses

    def run(self) -> None:
        """Query the peers periodically, and stop the node if its directory is stale."""
        pause_seconds = FIRST_PAUSE_SECONDS
        while True:
            gevent.sleep(pause_seconds)
            pause_seconds = min(2 * pause_seconds, MAX_PAUSE_SECONDS)
            raft = self._raft
            others = peer_addresses(raft.configuration, self._local.address, self._peers)
            responses = identify_all(self._transport.identify, others, RPC_TIMEOUT_SECONDS)
            self._on_responses(responses)
            # Use the current term and index: the responses may reflect newer acknowledgements.
            lost_state = describe_lost_state(responses, raft.id, raft.term, raft.last_log_index)
            if lost_state:
                # blocks the event loop, so nothing is acknowledged meanwhile
                self._directory.mark_stale(lost_state)
                self._die(stale_directory_message(self._directory, self._peers or others))
                return


def warn_about_lost_entries(raft: Raft, events: Events) -> None:
    """As leader, warn about followers that have lost entries which they had acknowledged.

    This catches a rollback under a running node.
    """
    for member_id, index in raft.take_lost_indexes().items():
        events.emit(
            "membership",
            f"{member_id} has lost entry {index}, which it had acknowledged: its disk was rolled "
            "back to an older copy. The entries are replicated again, but it may have lost a vote: "
            "start it with a new --dir and --replace",
            logging.WARNING,
        )


def peer_addresses(
    configuration: Configuration, own_address: str, peers: Iterable[str]
) -> list[str]:
    """Return the other members' addresses, plus the peers in case the copy is empty."""
    members = {member.address for member in configuration.members.values()}
    return sorted({*members, *peers} - {own_address, ""})


def identify_all(
    identify: Identify, addresses: Iterable[str], seconds: float
) -> list[Identification]:
    """Send ``Identify`` to all addresses concurrently; return the responses that arrive in time."""
    calls = [gevent.spawn(try_identify, identify, address, seconds) for address in addresses]
    gevent.joinall(calls, timeout=seconds)
    gevent.killall(calls)
    return [call.value for call in calls if isinstance(call.value, Identification)]


def describe_lost_state(
    responses: Iterable[Identification], node_id: str, term: int, last_index: int
) -> str:
    """Describe a term or entry that a peer recorded and this node lacks; "" if there is none."""
    for response in responses:
        recorded = response.remembered
        if not recorded.is_lost_by(term, last_index):
            continue
        index = max(recorded.match_index, recorded.committed_index)
        if last_index < index:
            return (
                f"{response.member_id} recorded that {node_id} had entry {index}, "
                f"but its log ends at {last_index}"
            )
        return (
            f"{response.member_id} recorded {node_id} in term {recorded.term}, "
            f"but the last term on its disk is {term}"
        )
    return ""


def stale_directory_message(directory: DataDirectory, addresses: Iterable[str]) -> str:
    """Return the error message for a stale directory.

    Pass the configured peers as ``addresses`` if there are any. The members are the same nodes, but
    possibly under other host names.
    """
    return (
        f"{directory.identity.lost_state}: {directory.path} was rolled back to an older copy, or "
        "its disk has lost synced data. Start it once with --replace --peers "
        f"{','.join(addresses)}"
    )


def find_duplicate(
    responses: Iterable[Identification], node_id: str, incarnation: int
) -> Identification | None:
    """Return the response that has this id and incarnation, if any."""
    own_address = (node_id, incarnation)
    return next(
        (each for each in responses if (each.member_id, each.incarnation) == own_address), None
    )


def duplicate_member_message(duplicate: Identification, address: str) -> str:
    """Return the error message for a member that is running twice."""
    return (
        f"{duplicate.member_id} is already running at {duplicate.address}, and this data "
        "directory is a copy of that node's. A member must not run twice: stop that node first, "
        f"or start {address} with a new --dir and another --id"
    )
