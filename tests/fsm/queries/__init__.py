"""Tests of anchor.fsm.queries."""
