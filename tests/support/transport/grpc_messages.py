"""Builds gRPC messages as they appear in DATA frames."""

from anchor.http2.grpc_framing import prefix_for


def with_prefix(message: bytes) -> bytes:
    return prefix_for(len(message)) + message
