"""Tests of anchor.fsm.encoding."""
