"""Builds a node from its settings and starts it."""

from __future__ import annotations

import logging
import os
import random
import secrets
from functools import partial
from typing import TYPE_CHECKING

import gevent

from anchor.fsm import Compact
from anchor.node.backups.options import BackupOptions
from anchor.node.bootstrap import stale_directory
from anchor.node.bootstrap.expect import cluster_id_of
from anchor.node.bootstrap.join import JoinOptions
from anchor.node.dependencies import Parts
from anchor.node.events import Events
from anchor.node.membership.protocol_version import why_too_old
from anchor.node.monitoring.timing import TimedMachine
from anchor.node.node import TICKS_PER_HEARTBEAT, Fatal, Node
from anchor.node.peer_handler import Listener
from anchor.node.snapshots.compaction import Thresholds
from anchor.node.snapshots.receiving import SnapshotReceptions
from anchor.raft import Member, Options, Raft
from anchor.replica.auto_compaction import REVISIONS_KEPT
from anchor.storage import DataDirectory, StorageError
from anchor.storage.recovery import configuration_in_force
from anchor.system import allocator
from anchor.transport import LocalMember, Transport, TransportOptions

if TYPE_CHECKING:
    from anchor.security.credentials import Credentials
    from anchor.settings import Settings
    from anchor.transport import Identification
    from anchor.transport.mtls import Encryption

# The leader lease as a share of the election timeout. The rest allows for clock drift.
LEASE_SHARE = 0.8
# The node yields after applying this much, which takes a few milliseconds.
MAX_APPLIED_BYTES = 128 << 10
# This many applied entries share one write to the state database.
ENTRIES_A_WRITE = 32


def open_node(
    settings: Settings, fatal: Fatal, version: str, credentials: Credentials | None = None
) -> Node:
    """Open the data directory, bind the peer port and start a node.

    ``fatal`` is called with a message, from any greenlet, if the node must stop. ``credentials``
    enables mutual TLS between peers. Raises StorageError or TransportError, and then leaves nothing
    open.
    """
    allocator.configure()
    os.umask(0o077)  # keeps the files that RocksDB creates private
    hub = gevent.get_hub()
    # An error in a native thread is re-raised in the waiting greenlet; do not print it twice.
    hub.NOT_ERROR = (*hub.NOT_ERROR, StorageError)
    directory = DataDirectory.open(settings.directory, settings.node_id)
    try:
        encryption = _encryption(settings, credentials)
        answers = _ask_others(directory, settings, encryption)
        return _build(settings, directory, answers, encryption, fatal, version)
    except BaseException:
        directory.close()
        raise


def _encryption(settings: Settings, credentials: Credentials | None) -> Encryption | None:
    if credentials is None:
        return None
    from anchor.transport.mtls import Encryption  # noqa: PLC0415 - importing ssl is slow

    return Encryption(credentials, is_permissive=settings.is_permissive)


def _ask_others(
    directory: DataDirectory, settings: Settings, encryption: Encryption | None
) -> list[Identification]:
    """Identify the peers. Raises StorageError if they show that this directory was rolled back."""
    identity = directory.identity
    local = LocalMember(identity.node_id, identity.incarnation, identity.cluster_id, encryption)
    asker = Transport(local, settings.bind_address, Listener())  # outbound only
    try:
        return stale_directory.check(directory, settings, asker.identify)
    finally:
        asker.stop(0)


def _build(  # noqa: PLR0913, PLR0917 - has a single caller
    settings: Settings,
    directory: DataDirectory,
    answers: list[Identification],
    encryption: Encryption | None,
    fatal: Fatal,
    version: str,
) -> Node:
    events = Events()
    if encryption is not None:
        encryption.say = partial(events.say, "refusal", level=logging.WARNING)
    itself = Member(
        settings.node_id,
        settings.address,
        settings.http_address,
        directory.identity.incarnation,
    )
    if directory.is_new and directory.log.last_index():
        _finish_founding(directory, events)
    machine = TimedMachine(directory.state, ENTRIES_A_WRITE)
    raft = Raft(
        settings.node_id,
        directory.log,
        _options(settings),
        random.Random(secrets.randbits(64)),  # noqa: S311 - election jitter is not security-relevant
        applied_index=machine.applied_index,
        incarnation=itself.incarnation,
    )
    if (why := why_too_old(raft.configuration)) is not None:
        raise StorageError(why)
    handler = Listener()
    receptions = SnapshotReceptions(directory)
    transport = Transport(
        LocalMember(
            settings.node_id, itself.incarnation, directory.identity.cluster_id, encryption
        ),
        settings.bind_address,
        handler,
        TransportOptions(
            silence_timeout_ms=settings.election_timeout_ms,
            vote_timeout_ms=settings.election_timeout_ms,
        ),
        snapshot_receiver=receptions,
    )
    parts = Parts(
        directory=directory,
        raft=raft,
        machine=machine,
        transport=transport,
        itself=itself,
        origin=1 + secrets.randbelow(2**64 - 1),  # 0 means no origin
        peers=settings.peers,
        tick_seconds=settings.heartbeat_ms / TICKS_PER_HEARTBEAT / 1000,
        election_timeout_seconds=settings.election_timeout_ms / 1000,
        version=version,
        joining=_joining(settings),
        receptions=receptions,
        events=events,
        thresholds=Thresholds(settings.snapshot_entries, settings.snapshot_bytes),
        snapshot_rate=settings.snapshot_rate,
        quota_bytes=settings.quota_bytes,
        history=Compact(0, settings.history_ms, REVISIONS_KEPT, settings.history_bytes),
        remove_dead_after_seconds=settings.remove_dead_after_ms / 1000,
        stays_at_protocol=settings.stay_at_protocol,
        backups=BackupOptions.of(settings),
    )
    node = Node(parts, fatal)
    node.membership.alone.heard(answers)
    handler.serve(node)
    transport.start()
    node.start()
    return node


def _joining(settings: Settings) -> JoinOptions:
    return JoinOptions(
        settings.learner, settings.replace, settings.bootstrap_expect, settings.replace_lost
    )


def _finish_founding(directory: DataDirectory, events: Events) -> None:
    """Complete a bootstrap that was interrupted: see :mod:`anchor.node.bootstrap.expect`."""
    cluster_id = cluster_id_of(configuration_in_force(directory.log)[0])
    directory.set_cluster_id(cluster_id)
    events.say("membership", f"resumed the interrupted bootstrap of cluster {cluster_id}")


def _options(settings: Settings) -> Options:
    election_timeout_ticks = max(
        2, settings.election_timeout_ms * TICKS_PER_HEARTBEAT // settings.heartbeat_ms
    )
    return Options(
        election_timeout_ticks=election_timeout_ticks,
        heartbeat_ticks=TICKS_PER_HEARTBEAT,
        lease_ticks=max(1, int(election_timeout_ticks * LEASE_SHARE)),
        max_committed_bytes=MAX_APPLIED_BYTES,
    )
