"""Tests of :mod:`anchor.node.requests`."""
