"""Tests of :mod:`anchor.api.server`."""
