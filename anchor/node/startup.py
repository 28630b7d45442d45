"""Builds a node from its settings and starts it."""

from __future__ import annotations

import logging
import os
import random
import secrets
import shlex
from functools import partial
from typing import TYPE_CHECKING

import gevent

from anchor.backup.recovery import latest_configuration
from anchor.backup.scheduled.host import BackupOptions
from anchor.fsm import Compact, FsmError
from anchor.node.dependencies import JoinOptions, NodeDependencies
from anchor.node.events import Events
from anchor.node.machine import NodeMachine
from anchor.node.membership import stale_directory
from anchor.node.membership.bootstrap_expect import cluster_id_of
from anchor.node.membership.corruption_check import divergence_message
from anchor.node.membership.protocol_version import unsupported_protocol_message
from anchor.node.node import TICKS_PER_HEARTBEAT, Fatal, Node
from anchor.node.peer_handler import PeerHandler
from anchor.node.snapshots.receiving import SnapshotInbox
from anchor.node.snapshots.snapshots import Thresholds
from anchor.raft import Member, Options, Raft
from anchor.replica.auto_compaction import MIN_REVISIONS_KEPT
from anchor.security.witness_location import WitnessCredentials
from anchor.storage import DataDirectory, StorageError
from anchor.storage.applied_mark import replay_to_mark
from anchor.storage.log_replay import HOST_ERRORS, replay_log
from anchor.system import allocator
from anchor.transport import LocalMember, Transport, TransportOptions

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.security.credentials import Credentials
    from anchor.settings import Settings
    from anchor.transport import (
        Identification,
    )
    from anchor.transport.mtls import PeerTls

# The leader lease as a share of the election timeout. The rest allows for clock drift.
LEASE_SHARE = 0.8
# The node yields after applying this much, which takes a few milliseconds.
MAX_APPLIED_BYTES = 128 << 10
# This many applied entries share one write to the state database.
ENTRIES_PER_STATE_WRITE = 32
WITNESS_TIMEOUT_MS = 4000  # a swap in S3 takes two requests
WITNESS_CHECK_MS = 5000  # the interval at which each member reads the record


def open_node(
    settings: Settings,
    fatal: Fatal,
    version: str,
    credentials: Credentials | None = None,
    prepare: Callable[[Node, NodeDependencies], None] = lambda _node, _dependencies: None,
) -> Node:
    """Open the data directory, bind the peer port and start a node.

    ``fatal`` is called with a message, from any greenlet, if the node must stop. ``credentials``
    enables mutual TLS between peers. ``prepare`` is called before peers can reach the node. Raises
    StorageError or TransportError, and then leaves nothing open.
    """
    allocator.configure()
    os.umask(0o077)  # keeps the files that RocksDB creates private
    hub = gevent.get_hub()
    # An error in a native thread is re-raised in the waiting greenlet; do not print it twice.
    hub.NOT_ERROR = (*hub.NOT_ERROR, StorageError)
    directory = DataDirectory.open(settings.directory, settings.node_id)
    try:
        _check_not_diverged(directory)
        tls = _peer_tls(settings, credentials)
        identifications = _identify_peers(directory, settings, tls)
        return _build(settings, directory, identifications, tls, fatal, version, prepare)
    except BaseException:
        directory.close()
        raise


def _check_not_diverged(directory: DataDirectory) -> None:
    if (divergence := directory.identity.divergence) is not None:
        raise StorageError(divergence_message(divergence, directory.path))


def _peer_tls(settings: Settings, credentials: Credentials | None) -> PeerTls | None:
    if credentials is None:
        return None
    from anchor.transport.mtls import PeerTls  # noqa: PLC0415 - importing ssl is slow

    return PeerTls(credentials, is_permissive=settings.is_permissive)


def _identify_peers(
    directory: DataDirectory, settings: Settings, tls: PeerTls | None
) -> list[Identification]:
    """Identify the peers. Raises StorageError if they show that this directory was rolled back."""
    identity = directory.identity
    local = LocalMember(identity.node_id, identity.incarnation, identity.cluster_id, tls)
    transport = Transport(local, settings.bind_address, PeerHandler())  # outbound only
    try:
        return stale_directory.check_directory(directory, settings, transport.identify)
    finally:
        transport.stop(0)


def _build(  # noqa: PLR0913, PLR0917 - has a single caller
    settings: Settings,
    directory: DataDirectory,
    identifications: list[Identification],
    tls: PeerTls | None,
    fatal: Fatal,
    version: str,
    prepare: Callable[[Node, NodeDependencies], None],
) -> Node:
    events = Events()
    if tls is not None:
        tls.warn = partial(events.emit, "refusal", level=logging.WARNING)
    local_member = Member(
        settings.node_id,
        settings.address,
        settings.http_address,
        directory.identity.incarnation,
    )
    if directory.is_new and directory.log.last_index():
        _resume_bootstrap(directory, events)
    if (reason := unsupported_protocol_message(latest_configuration(directory.log)[0])) is not None:
        raise StorageError(reason)
    machine = NodeMachine(directory.state, ENTRIES_PER_STATE_WRITE)
    replay_to_mark(directory, machine)
    machine.on_next_failure(partial(_stop_before_failed_entry, directory, machine))
    raft = Raft(
        settings.node_id,
        directory.log,
        _raft_options(settings),
        random.Random(secrets.randbits(64)),  # noqa: S311 - election jitter is not security-relevant
        applied_index=machine.applied_index,
        incarnation=local_member.incarnation,
    )
    handler = PeerHandler()
    receptions = SnapshotInbox(directory)
    transport = Transport(
        LocalMember(settings.node_id, local_member.incarnation, directory.identity.cluster_id, tls),
        settings.bind_address,
        handler,
        TransportOptions(
            silence_timeout_ms=settings.election_timeout_ms,
            vote_timeout_ms=settings.election_timeout_ms,
        ),
        snapshot_receiver=receptions,
    )
    dependencies = NodeDependencies(
        directory=directory,
        raft=raft,
        machine=machine,
        transport=transport,
        local_member=local_member,
        origin=1 + secrets.randbelow(2**64 - 1),  # 0 means no origin
        peers=settings.peers,
        tick_seconds=settings.heartbeat_ms / TICKS_PER_HEARTBEAT / 1000,
        election_timeout_seconds=settings.election_timeout_ms / 1000,
        version=version,
        join_options=_join_options(settings),
        receptions=receptions,
        events=events,
        thresholds=Thresholds(settings.snapshot_entries, settings.snapshot_bytes),
        snapshot_rate=settings.snapshot_rate,
        listen_host=settings.host,
        quota_bytes=settings.quota_bytes,
        history=Compact(0, settings.history_ms, MIN_REVISIONS_KEPT, settings.history_bytes),
        remove_dead_after_seconds=settings.remove_dead_after_ms / 1000,
        max_protocol=settings.stay_at_protocol,
        backups=BackupOptions.from_settings(settings),
        witness_location=settings.witness,
        witness_credentials=WitnessCredentials.from_settings(settings),
    )
    node = Node(dependencies, fatal)
    prepare(node, dependencies)
    node.membership.single_node.check_peers(identifications)
    if raft.configuration.witness is not None:
        node.witness.learn_from(identifications)
        node.witness.check_own_writes()
    handler.attach(node)
    transport.start()
    node.start()
    return node


def _stop_before_failed_entry(
    directory: DataDirectory, machine: NodeMachine, error: Exception, committed_index: int
) -> None:
    """Make all entries before the one that failed durable, and raise an FsmError that names it.

    After a restart, stale reads and backups then have every earlier write. This blocks the event
    loop of a node that is about to stop. It returns if no entry is at fault.
    """
    if isinstance(error, HOST_ERRORS):
        return
    failed = replay_log(machine, directory.state, directory.log, committed_index)
    directory.state.flush()
    if failed is not None:
        path = shlex.quote(str(directory.path))
        raise FsmError(
            f"{failed}; the earlier entries are intact. Run `recover --dir {path} --show` for "
            "the ways to continue"
        ) from error


def _join_options(settings: Settings) -> JoinOptions:
    return JoinOptions(
        settings.learner,
        settings.replace,
        settings.bootstrap_expect,
        settings.replace_lost,
        settings.is_alone,
        settings.rejoin,
    )


def _resume_bootstrap(directory: DataDirectory, events: Events) -> None:
    """Complete an interrupted bootstrap: see :mod:`anchor.node.membership.bootstrap_expect`."""
    cluster_id = cluster_id_of(latest_configuration(directory.log)[0])
    directory.set_cluster_id(cluster_id)
    events.emit("membership", f"resumed the interrupted bootstrap of cluster {cluster_id}")


def _ticks(milliseconds: int, settings: Settings) -> int:
    return max(2, milliseconds * TICKS_PER_HEARTBEAT // settings.heartbeat_ms)


def _raft_options(settings: Settings) -> Options:
    election_timeout_ticks = _ticks(settings.election_timeout_ms, settings)
    return Options(
        election_timeout_ticks=election_timeout_ticks,
        heartbeat_ticks=TICKS_PER_HEARTBEAT,
        lease_ticks=max(1, int(election_timeout_ticks * LEASE_SHARE)),
        max_committed_bytes=MAX_APPLIED_BYTES,
        witness_timeout_ticks=_ticks(WITNESS_TIMEOUT_MS, settings),
        witness_check_ticks=_ticks(WITNESS_CHECK_MS, settings),
    )
