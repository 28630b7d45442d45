"""Tests of the HTTP/2 state machine, HPACK and gRPC framing."""
