"""Tests of anchor.fsm.mvcc."""
