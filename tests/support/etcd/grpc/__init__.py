"""Fake gRPC servers, and clients at the level of HTTP/2."""
