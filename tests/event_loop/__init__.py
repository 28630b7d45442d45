"""Tests of anchor.event_loop."""
