"""gRPC for greenlets: its protocol, over gevent's sockets.

Why not grpcio
==============

Its C core reports through native threads, which the hub has to wait for, and which wait for the
GIL: however thin the layer above it, a message and its acknowledgement took seven times the CPU
that they do here, 600 us instead of 85, and as much longer. What gRPC says on the wire is simple,
and any gRPC client still reaches a member: ``tests/transport`` has grpcio's on the other side.

How it works
============

All of it runs on the hub. A connection has one greenlet, which reads; whoever has something to say
puts it into the socket itself.

===================  ===========================================================================
:mod:`.status`       how calls end
:mod:`.framing`      what a call looks like in HTTP/2
:mod:`.http2`        one side of an HTTP/2 connection, without I/O
:mod:`.wire`         one connection: its socket, and who hears what comes
:mod:`.window`       how much of a call may be on its way to us
:mod:`.call`         what both sides of a call have in common
:mod:`.sending`      messages of an outbox, one after the other, onto a call
:mod:`.connecting`   how we get to an address
:mod:`.client`       connections and calls of ours
:mod:`.server`       the port we listen on, and the calls of others
===================  ===========================================================================

Left out, since no member asks for it: compression, metadata. Encryption is the caller's to bring:
:mod:`anchor.transport.mtls`.
"""

from __future__ import annotations

from anchor.transport.rpc.client import ClientCall, Connector
from anchor.transport.rpc.outbox_sender import OutboxSender
from anchor.transport.rpc.server import Method, RpcServer, ServerCall
from anchor.transport.rpc.status import CallFailed, Status

__all__ = [
    "CallFailed",
    "ClientCall",
    "Connector",
    "Method",
    "OutboxSender",
    "RpcServer",
    "ServerCall",
    "Status",
]
