"""Tests of anchor.client.aio."""
