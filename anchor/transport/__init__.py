"""How members reach each other: gRPC, one channel a member, streams wherever it is hot.

:class:`Transport` carries the core's messages, the forwarded batches and read questions of
followers, and the few calls of membership. It checks *who* speaks before anybody listens; what is
said is judged by the core. This page is the manual of its caller, *the node*.

In order
========

1. Use it from greenlets of one hub. How gRPC gets along with gevent: :mod:`anchor.transport.rpc`.
2. ``Transport(local, bind_address, handler, options)`` opens nothing. ``start()`` binds and serves,
   or raises :class:`PortInUse` / :class:`BindFailed`, whose text is the line for the operator.
3. ``set_cluster_id`` as soon as it is known: until then every member's message is refused.
4. ``set_members(configuration.members.values())`` whenever the configuration *in force* changes
   (appended, rolled back, installed). It never switches greenlets. Oneself may be in it. A member
   that was removed still needs the entry that removes it: keep it in the list until that entry is
   committed and sent.
5. ``send(messages)`` for what a Ready says to send. It never blocks and promises nothing: what
   cannot be delivered is dropped, the core copes.
6. ``stop(grace_seconds)`` refuses what is new, ends streams and channels, and returns within the
   grace, or a little later if something clings to life. After it nothing is called any more. A
   transport that was made wants it, also when ``start`` failed.

What comes back, through :class:`TransportHandler`
==================================================

All of it is called in greenlets of the transport, never in the caller's, and never from inside
``send``. ``on_message``, ``on_forward``, ``on_forward_response`` and ``on_disconnected`` sit on
hot paths: put it in your inbox and return. ``on_join``, ``on_remove`` and ``on_order`` may block
for as long as they were given.

* ``on_message(message)``: a member that is who it says it is said this. Stateless nonsense (an
  absurd term, entries that cannot be read) never gets here. If the message turns out to be
  nonsense later, in the core, tell ``refuse(message.sender, why)``; raising
  :class:`anchor.raft.InvalidMessage` at once does the same.
* ``on_disconnected(member_id)``: the stream to it broke, and what was under way on it is lost:
  call ``Raft.disconnected``. Comes once a break, also for attempts that never got through.
* Answers of the core need no address: a ``RequestVoteResponse`` finds the call that waits for it,
  an ``AppendEntriesResponse`` goes back over the stream its question came by. So a member answers
  a leader it does not know yet.

Forwarding
==========

``forward(leader_id)`` opens one stream to the leader and returns at once. ``propose(number,
batches)`` and ``read_index(number)`` ask; ``on_forward_response(leader_id, response)`` answers. A
proposal is answered only when it is refused; success is seen in the log. When the stream is gone,
whatever the cause but our own ``close()``, ``on_forward_broken(leader_id)`` comes once, and
everything unanswered on it is in doubt: ask again, on a new stream. A second ``forward`` to the
same leader replaces the first, silently.

Calls
=====

``identify``, ``join``, ``remove``, ``order`` (to an address) and ``compare_digest`` (to a member)
block the calling greenlet up to their timeout and raise :class:`Unreachable`, :class:`CallTimeout`
or :class:`CallRefused`, all :class:`TransportError`.

Snapshots
=========

The core's ``InstallSnapshot`` is not for ``send``: give it to ``send_snapshot(message, source)`` in
a greenlet of its own. The files go first, chunk by chunk, resumed where the receiver stands after
a break; when the receiver's sink has verified them all, its ``on_message`` gets the message, and
its core's ``InstallSnapshotResponse``, by ``send``, travels back to the sender's ``on_message``.
Without a ``snapshot_receiver`` a transport has no such call, and says so to whoever tries.

Who may speak
=============

Every message carries protocol version, cluster id, sender, recipient, and the incarnations of
both. A message is refused (a gRPC status for the sender, one log line a peer and reason per ten
seconds here, nothing for the core) unless

* protocol version and cluster id are ours, and the recipient is us;
* a sender we know has the incarnation we know: a wiped disk under an old id is somebody else; but
  who leads, or asks to, may have another one if it names ours exactly, since its configuration may
  be newer than ours;
* a recipient's incarnation, where the sender knew it, is ours;
* a sender we do *not* know names our incarnation exactly. Only members of the cluster have it
  from the configuration; ours may be older than theirs, or still empty while we join.

Where nodes have certificates, the sender has to be one that the connection's was made for
(``encryption``): whatever a header says, nobody speaks for another.

Who is refused because of its cluster, and yet names us as the recipient, may be right: ``claim``
says who that was last. For the node that is the sign that its disk was lost, and another one is
missed here (:mod:`anchor.node.bootstrap.single_node`).

When is a peer gone
===================

A killed peer breaks its connection; a paused or unreachable one does not, and TCP takes far too
long to notice. So silence is judged here: who was not heard for a third of
``silence_timeout_ms`` although it should speak is asked (a ping); who does not answer within
``silence_timeout_ms``, and the time it takes to get there and back, is *lost*: its streams are
cancelled and reopened with capped exponential back-off and full jitter, from the second failure on
over new connections. As soon as a lost peer speaks to us by itself there is no more waiting, and it
is dialled where it speaks from, too: its name may lead to its last address for a while yet. A slow
disk over there is not silence: the ping does not pass by the disk.

Slow links
==========

A message may take longer than any timeout here, so a full pipe is not silence either, as long as it
moves. Everything gets there at whatever speed there is, and nothing begins anew for being slow:

* pings and votes, the log, and snapshots have a connection each (``link.Lane``): none waits behind
  another's megabytes;
* appends and chunks of snapshots leave in portions that suit the link (``portions``, ``appends``);
* a heartbeat overtakes what holds its stream up (``peer``), so both sides go on hearing each other;
* a stream that begins with much says first whose it is, since others hang up on who says nothing;
* who sends to us has no more on its way than the link brings soon (``rpc.window``): an older leader
  has one connection for everything, and takes us for dead if our answer to a ping comes late.

The files
=========

=========================  =========================================================================
``transport.py``           what the node calls
``handler.py``             what the node implements, to be called
``options.py``             who this node is, and limits
``server.py``              receives the calls of other nodes
``peer_auth.py``           checks who speaks, and logs refusals
``mtls.py``          how connections begin where nodes have certificates
``inbound.py``             the streams and votes of others that are under way
``peer.py``                sends the core's messages to one member
``appends.py``             appends that wait for their stream
``outbox.py``              anything else that waits for a stream
``chunk_size.py``            how much is sent at once, on a slow link
``link.py``                the connections to one member, and whether it lives
``link_log.py``            what the log says of that
``forwarding.py``          the stream to the leader, for writes and reads of this node's clients
``snapshots.py``           what a snapshot consists of on its way
``snapshot_sending.py``    sends one
``snapshot_receiving.py``  receives one
``requests.py``           what nodes ask each other beside the core's messages
``admin_requests.py``              and what they ask of the leader, but joins and removals
``codec/``                 messages as bytes, and back
``channel.py``             the methods that nodes call, and their client side
``rpc/``                   gRPC over gevent's sockets
``greenlets.py``           starts greenlets, and waits for their end
``dependencies.py``               what the objects of one transport share
``errors.py``              what can go wrong
=========================  =========================================================================
"""

from __future__ import annotations

from anchor.transport.admin_requests import OrderRequest, OrderResponse, TargetMember
from anchor.transport.errors import (
    BindFailed,
    CallRefused,
    CallTimeout,
    ForwardClosed,
    PortInUse,
    SnapshotRefused,
    TransportError,
    Unreachable,
)
from anchor.transport.handler import TransportHandler
from anchor.transport.options import LocalMember, TransportOptions
from anchor.transport.peer_auth import Claim
from anchor.transport.requests import (
    CompareDigest,
    ForwardRequest,
    ForwardResponse,
    Identification,
    JoinRequest,
    JoinResponse,
    RemoveRequest,
    RemoveResponse,
)
from anchor.transport.snapshots import (
    SnapshotFile,
    SnapshotManifest,
    SnapshotPosition,
    SnapshotReceiver,
    SnapshotSink,
    SnapshotSource,
)
from anchor.transport.transport import ForwardStream, Transport

__all__ = [
    "BindFailed",
    "CallRefused",
    "CallTimeout",
    "Claim",
    "CompareDigest",
    "ForwardClosed",
    "ForwardRequest",
    "ForwardResponse",
    "ForwardStream",
    "Identification",
    "JoinRequest",
    "JoinResponse",
    "LocalMember",
    "OrderRequest",
    "OrderResponse",
    "PortInUse",
    "RemoveRequest",
    "RemoveResponse",
    "SnapshotFile",
    "SnapshotManifest",
    "SnapshotPosition",
    "SnapshotReceiver",
    "SnapshotRefused",
    "SnapshotSink",
    "SnapshotSource",
    "TargetMember",
    "Transport",
    "TransportError",
    "TransportHandler",
    "TransportOptions",
    "Unreachable",
]
