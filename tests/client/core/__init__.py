"""Tests of anchor.client.core."""
