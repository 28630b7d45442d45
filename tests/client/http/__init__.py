"""Tests of ``anchor.client.http``."""
