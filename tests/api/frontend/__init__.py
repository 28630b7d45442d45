"""Tests of :mod:`anchor.api.frontend`."""
