"""HTTP/2 (RFC 9113) and gRPC's framing, without I/O.

The peer transport (:mod:`anchor.transport.rpc`) and the gRPC server for etcd clients
(:mod:`anchor.etcd.grpc`) both use this package. Each owns its sockets and sets its own policy:
which streams to admit, when to open receive windows, and in which order to send.

===================  ===========================================================================
``connection.py``    the state machine: frame validation, settings, stream states and windows
``frames.py``        protocol constants, and the encoding of single frames
``headers.py``       header compression (HPACK)
``grpc_framing.py``  gRPC's length-prefixed messages, request headers and trailers
===================  ===========================================================================

The ``h2`` library is too slow for the most common operation, a small DATA frame on an open stream.
Encoding and parsing one takes it 20 µs with warm CPU caches and several times that on a quiet
cluster, which was a fifth of the write latency. The tests use ``h2`` as the other endpoint.

Deviations from the RFC
=======================

``tests/etcd/grpc/test_http2_conformance.py`` checks the rules that are enforced. These are not:

=======  ===========================================================================================
§3.4     A connection that does not start like the preface gets an HTTP/1.1 response.
§5.1     Frames for a closed stream are ignored. They may have been in flight, and the reason why a
         stream closed is not recorded.
§8.1.1   The peer transport does not compare ``content-length`` with the data.
§8.2.1   A field value may start or end with whitespace, as in grpc-go. The characters of trailers,
         and of the peer transport's fields, are not validated, because they are never forwarded.
=======  ===========================================================================================
"""
