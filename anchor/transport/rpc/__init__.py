"""A gRPC client and server on gevent sockets, for traffic between nodes.

grpcio is not used because its C core reports through native threads, which contend with the event
loop for the GIL. The wire protocol is standard, and the tests run against grpcio.

Everything runs on the event loop. Each connection has one greenlet that reads; senders write to the
socket from their own greenlets. Compression and metadata are not supported, because no node uses
them. :mod:`anchor.http2` implements the protocol, and :mod:`anchor.transport.mtls` the TLS
handshakes.
"""
