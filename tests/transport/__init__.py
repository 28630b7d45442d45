"""Tests of the peer transport, with real gRPC over loopback."""
