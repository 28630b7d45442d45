"""Backups that a client downloads."""

import errno
from unittest.mock import Mock

import pytest

from anchor.node.consistency import Consistency
from anchor.replica.errors import Stopping
from anchor.security.tls_marker import TLS_MARKER_FILE
from tests.support.api.stores import NodeStore, start_leader
from tests.support.failing_stat import fail_stat


def test_a_failing_disk_gives_no_backup_that_would_restore_without_tls(tmp_path, monkeypatch):
    node = start_leader(tmp_path, fatal := Mock())
    fail_stat(monkeypatch, TLS_MARKER_FILE, errno.EIO)
    try:
        with pytest.raises(Stopping):
            NodeStore(node).reads.backup(Consistency.STALE, 5.0)
    finally:
        node.stop()
    assert f"{TLS_MARKER_FILE}: Input/output error" in fatal.call_args.args[0]
