"""gRPC for etcd's clients, whoever they are, on the port that also speaks HTTP/1.1.

Why not ``anchor.transport.rpc``
================================

That is made for a few streams between members that know each other. Here come strangers: hundreds
of streams on a connection, most of them one small question, and some clients that do not read, do
not stop, or do not speak HTTP/2 at all. What both need, they share: the numbers and small rules of
HTTP/2 and of gRPC's framing.

How it works
============

Make one :class:`Door` of a ``Service``, and give it each connection that begins with HTTP/2's
preface. What comes is read in a callback of the hub: nobody has to be woken for it. A call that is
whole is done at once by a greenlet that had nothing else to do, and answered with one write. So a
question that need not wait costs two switches. Where several ask about single keys at a time, they
are done together, and need no greenlet at all (:mod:`anchor.etcd.services.callback_path`). Calls that stream
have one of their own, which is killed when their client is gone.

==================  ============================================================================
:mod:`.headers`     what the headers of a call say: most were seen before
:mod:`.frames`      what we say, in bytes
:mod:`.call`        one call: how much of it may come and go
:mod:`.streaming`   one that streams: its requests and answers
:mod:`.notifying`     what a client is told, and who waits for it to read
:mod:`.intake`      how much it may say before it is dealt with
:mod:`.write_gate`  starts large writes at the speed at which the node completes them
:mod:`.responses`   the memory of responses that clients have not read yet
:mod:`.budget`      memory budgets, and what all connections share
:mod:`.connection`  one client: its frames, and the calls that they are about
:mod:`.line`        what whoever accepts connections does for us
:mod:`.door`        who does the calls, and when they have to be over
==================  ============================================================================

Who never reads costs at most what is said in :mod:`.connection`, and no other client anything.

Where HTTP/2 is stricter
========================

``tests/etcd/grpc/test_http2_conformance.py`` has the rules of RFC 9113 that are kept. These are not, as
nothing here depends on them; nor does h2spec find others, if its requests are calls of gRPC:

=======  ===========================================================================================
§3.4     What does not begin as HTTP/2 does is HTTP/1.1, and is answered so.
§5.1     What comes for a stream that is over is passed over, and is no error: it may have been on
         its way, and nobody remembers why the stream ended.
§8.1.1   ``content-length`` is not compared with the data: gRPC's messages say their own length.
§8.2.1   What characters a field has matters to who hands it on, which nobody does.
=======  ===========================================================================================
"""

from __future__ import annotations

from anchor.etcd.grpc.server import GrpcServer
from anchor.etcd.grpc.socket_protocol import ClientSocket

__all__ = ["ClientSocket", "GrpcServer"]
