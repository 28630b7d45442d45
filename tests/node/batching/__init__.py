"""Tests of :mod:`anchor.node.requests.group_commit`."""
