"""Tests of ``anchor.node.recorders``."""
