"""Peer transport: gRPC between cluster members, with long-lived streams on the hot paths.

:class:`Transport` carries Raft messages, the proposals and ReadIndex requests that followers
forward, and membership RPCs. It authenticates the sender of each message; the Raft core validates
the content. The rest of this page is for its caller, the node.

Usage
=====

1. Call it only from one thread's greenlets. :mod:`anchor.transport.rpc` explains the I/O model.
2. ``Transport(local, bind_address, handler, options)`` opens nothing. ``start()`` binds and serves,
   or raises :class:`PortInUse` or :class:`BindFailed` with a message for the operator.
3. Call ``set_cluster_id`` as soon as the ID is known. Until then, all Raft messages are rejected.
4. Call ``set_members(configuration.members.values())`` whenever the active configuration changes
   (append, rollback, snapshot). It never yields, and the list may include this node. Keep a removed
   member in the list until the entry that removes it has been committed and sent to it.
5. Pass the messages of each Ready to ``send(messages)``. It never blocks and drops what it cannot
   deliver, which Raft tolerates.
6. ``stop(grace_seconds)`` rejects new calls, closes streams and channels, and returns within about
   the grace period. No callback runs afterwards. Call it even if ``start`` failed.

Callbacks (:class:`TransportHandler`)
=====================================

Callbacks run in the transport's greenlets, never in the caller's and never inside ``send``.
``on_message``, ``on_forward``, ``on_forward_response`` and ``on_disconnected`` are on hot paths and
must only enqueue. ``on_join``, ``on_remove`` and ``on_admin_request`` may block until their
timeout, and ``on_inspect`` may yield.

* ``on_message(message)`` receives messages from authenticated members that passed stateless
  validation (term range, decodable entries). If the core finds a message invalid, call
  ``reject(message.sender, reason)``, or raise :class:`anchor.raft.InvalidMessage` from the
  callback.
* ``on_disconnected(member_id)`` reports that the stream to a member broke and its in-flight
  messages are lost: call ``Raft.disconnected``. It runs once per break or failed connection
  attempt.
* ``on_appends_ended(member_id)`` reports that a leader's stream to this node ended, and that no
  newer one has replaced it.
* Responses need no address. A ``RequestVoteResponse`` completes the waiting RPC, and an
  ``AppendEntriesResponse`` returns on the request's stream, so a node can respond to a leader that
  is not in its configuration yet.

Forwarding
==========

``forward(leader_id)`` opens a stream to the leader and returns immediately. Send requests with
``propose`` and ``read_index``; responses arrive at ``on_forward_response``. A proposal gets a
response only if it is rejected, because success shows in the log. If the stream ends for any reason
other than ``close()``, ``on_forward_broken`` runs once. The outcome of pending requests is then
unknown: retry them on a new stream. A second ``forward`` to the same leader silently replaces the
first.

Unary calls
===========

``identify``, ``join``, ``invite``, ``remove`` and ``admin_request`` (to an address) and
``compare_digest`` and ``inspect`` (to a member) block the calling greenlet until their timeout.
They raise :class:`Unreachable`, :class:`CallTimeout` or :class:`CallRejected`, which are all
:class:`TransportError`.

Snapshots
=========

Do not ``send`` an ``InstallSnapshot``; call ``send_snapshot(message, source)`` in a separate
greenlet. The files are sent first, in chunks, and an interrupted transfer resumes at the receiver's
position. Once the receiver's sink has verified them, its ``on_message`` gets the message, and the
``InstallSnapshotResponse`` that it passes to ``send`` reaches the sender's ``on_message``. A
transport without a ``snapshot_receiver`` responds with UNIMPLEMENTED.

Peer authentication
===================

Every message carries the protocol version, the cluster ID, and the ID and incarnation of both
sender and recipient. An incarnation identifies one data directory. A message is accepted only if:

* its protocol version is supported, its cluster ID is this node's, and this node is the recipient;
* a known sender has its known incarnation, because a wiped disk under an old ID is a different
  member. A leader or candidate is exempt if it names this node's incarnation, since its
  configuration may be newer;
* the recipient's incarnation, if present, is this node's;
* an unknown sender names this node's incarnation, which only a configuration of this cluster
  contains. This node's configuration may be outdated, or empty while it joins;
* with mutual TLS, the connection's certificate covers the sender's ID.

Otherwise the sender gets a gRPC error, the core sees nothing, and the rejection is logged at most
once per peer and reason in 10 seconds. ``claim`` is the last message that was rejected for its
cluster ID but addressed to this node. It suggests that this node has lost its data directory and
that its old cluster still exists (:mod:`anchor.node.membership.single_node`).

Failure detection
=================

A killed peer closes its connections, but TCP takes too long to detect a paused or partitioned one.
The transport therefore pings a peer that owes a response and has been silent for a third of
``silence_timeout_ms``. After ``silence_timeout_ms`` plus the round-trip time, the peer is *lost*:
its streams are cancelled and reopened with capped exponential backoff and full jitter, on new
connections from the second failure on. Any message from a lost peer ends the backoff, and its
source address is then dialed too, because DNS may still return its old one. A slow disk does not
count as silence, since pings do not touch the disk. Each direction is tested separately:
``is_lost`` describes this node's connections to a member, and ``is_one_way`` the reverse.

Slow links
==========

One message may take longer than any timeout, so a congested connection counts as alive while bytes
move. Transfers complete at any speed and never restart because they are slow:

* pings and votes, the log, snapshots and diagnostic reports use separate connections
  (``channel_set``), which avoids head-of-line blocking;
* appends and snapshot chunks are sized to the link's throughput (``chunk_size``);
* heartbeats bypass a congested stream (``peer``), so leader and follower stay in contact;
* a stream whose first message is large sends a small one first, because the receiver closes streams
  that do not identify their sender in time;
* receive windows are sized to the link (``rpc.window``), so that a large message does not delay the
  other calls on its connection for long.
"""

from __future__ import annotations

from anchor.transport.dependencies import TransportHandler
from anchor.transport.errors import (
    CallRejected,
    CallTimeout,
    ClientPort,
    SnapshotRejected,
    TransportError,
    Unreachable,
)
from anchor.transport.options import LocalMember, TransportOptions
from anchor.transport.outgoing.forwarding import ForwardStream
from anchor.transport.outgoing.probe import ProbeResult
from anchor.transport.peer_auth import Claim
from anchor.transport.requests import (
    BARRED,
    AdminRequest,
    AdminResponse,
    CompareDigest,
    ForwardRequest,
    ForwardResponse,
    Identification,
    InspectRequest,
    InspectResponse,
    InviteResponse,
    JoinRequest,
    JoinResponse,
    RemoveRequest,
    RemoveResponse,
    TargetMember,
    barred_message,
)
from anchor.transport.snapshots import (
    SnapshotFile,
    SnapshotManifest,
    SnapshotPosition,
    SnapshotReceiver,
    SnapshotSource,
)
from anchor.transport.transport import Transport

__all__ = [
    "BARRED",
    "AdminRequest",
    "AdminResponse",
    "CallRejected",
    "CallTimeout",
    "Claim",
    "ClientPort",
    "CompareDigest",
    "ForwardRequest",
    "ForwardResponse",
    "ForwardStream",
    "Identification",
    "InspectRequest",
    "InspectResponse",
    "InviteResponse",
    "JoinRequest",
    "JoinResponse",
    "LocalMember",
    "ProbeResult",
    "RemoveRequest",
    "RemoveResponse",
    "SnapshotFile",
    "SnapshotManifest",
    "SnapshotPosition",
    "SnapshotReceiver",
    "SnapshotRejected",
    "SnapshotSource",
    "TargetMember",
    "Transport",
    "TransportError",
    "TransportHandler",
    "TransportOptions",
    "Unreachable",
    "barred_message",
]
