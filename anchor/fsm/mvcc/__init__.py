"""Stores and reads the MVCC history. :mod:`anchor.fsm.apply.history` writes and compacts it."""
