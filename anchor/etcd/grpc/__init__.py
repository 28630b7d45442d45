"""The gRPC server for etcd clients, on the port that also serves HTTP/1.1.

It shares :mod:`anchor.http2` with the peer transport but has its own policy. Peers open a few
long-lived streams. Clients are untrusted: they open hundreds of streams per connection, mostly for
one small request each, and some stop reading or never stop sending.

Create one :class:`GrpcServer` for a ``Service``, and pass it each connection that starts with the
HTTP/2 preface. Sockets are read in callbacks on the event loop. A complete unary request runs
immediately in a pooled greenlet and gets its response in one write, so a request that does not
block costs two greenlet switches. Single-key requests and most transactions need no greenlet
(:mod:`anchor.etcd.services.fast_path`). Each streaming call has its own greenlet, which is killed
when the client cancels the call or disconnects.

======================  ========================================================================
``server.py``           runs the handlers of calls and enforces their deadlines
``connection.py``       reads one client's socket and admits its calls; lists the limits
``flow_control.py``     receive windows, and the memory of requests
``writer.py``           sends responses fairly, at the speed at which the client reads them
``response_memory.py``  the memory of responses that the client has yet to read
``resources.py``        the memory budgets that all connections share, and the write throttle
``call.py``             the state of one call
``request_head.py``     validates and parses the headers of a request
``request_body.py``     the length, the gzip compression and the queue of a call's requests
``http_bridge.py``      passes requests that are not gRPC to the HTTP/1.1 server
``frames.py``           encodes responses as frames
``socket_protocol.py``  the interface to the listener that accepts the connections
======================  ========================================================================
"""

from __future__ import annotations

from anchor.etcd.grpc.server import GrpcServer
from anchor.etcd.grpc.socket_protocol import ClientSocket

__all__ = ["ClientSocket", "GrpcServer"]
