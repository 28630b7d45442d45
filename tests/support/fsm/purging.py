"""Shrinks the limits for large sessions, so that a few keys reach all of them."""

from contextlib import contextmanager
from unittest.mock import patch

from anchor.fsm.apply import expiry, kv
from anchor.fsm.encoding.session_records import NO_KEYS
from anchor.fsm.mvcc import revocations, revoked_changes


@contextmanager
def purging_all_sessions(*, keys_per_step=2, max_skipped_keys=0):
    with (
        patch.object(expiry, "MAX_DELETED_AT_ONCE", NO_KEYS),
        patch.object(expiry, "MAX_DELETED_WITHOUT_HISTORY", NO_KEYS),
        patch.object(kv, "MAX_PURGED_KEYS", keys_per_step),
        patch.object(revoked_changes, "PAGE_KEYS", keys_per_step),
        patch.object(revocations, "MAX_SKIPPED_KEYS", max_skipped_keys),
    ):
        yield
