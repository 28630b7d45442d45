"""Tests of anchor.fsm.apply."""
