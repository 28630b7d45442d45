"""Tests of the service that a node can be."""
