"""Tests of ``anchor.node.diskspace``."""
