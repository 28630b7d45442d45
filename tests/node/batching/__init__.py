"""Tests of :mod:`anchor.node.batching`."""
