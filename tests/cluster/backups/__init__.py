"""Tests of ``anchor.cluster.backups``."""
