"""Lower values for anchor's constants, with which a small state behaves like a large one.

A reader that takes a fixed number of records per step needs a row here, to stay below
``MAX_RECORDS_PER_STEP``. A row has no effect on a default argument in the same module.
"""

MAX_RECORDS_PER_STEP = 200  # that one greenlet reads in one iteration of the event loop
LARGE_LEASE_KEYS = 8
LARGE_VALUE_BYTES = 256

THRESHOLDS = {
    "anchor.api.kv.bulk_import": {"ENTRY_LINES": 64},
    "anchor.api.kv.service_states": {"_PAGE_KEYS": 8},
    "anchor.api.kv.watch": {"_PAGED_BYTES": 2048, "_CHUNK_BYTES": 512},
    "anchor.backup.file_format": {"PART_BYTES": 1024},
    "anchor.etcd.responses.large": {"_MAX_RECORDS_PER_STEP": 16},
    "anchor.etcd.responses.sorting": {"WINDOW_BYTES": 32 << 10, "MAX_WINDOW_KEYS": 16},
    "anchor.etcd.services.kv": {"_PART_KEYS": 32},
    "anchor.etcd.services.range_caches": {"MAX_REFRESHED_KEYS": 16, "_MAX_STEPS_AT_ONCE": 40},
    "anchor.etcd.services.range_source": {"_MAX_LOOKUPS": 16},
    "anchor.etcd.services.watch": {"MAX_UNSENT_BYTES": 2048},  # at most ``unsynced._PAGED_BYTES``
    "anchor.etcd.services.watch_events": {"RESPONSE_BYTES": 2048, "FRAGMENT_BYTES": 4096},
    "anchor.etcd.services.watch_sender": {"CHUNK_BYTES": 512, "_MAX_CHUNK_BYTES": 1024},
    "anchor.fsm.apply.batch": {"MIN_BULK_WRITES": 16},
    "anchor.fsm.apply.expiry": {
        "MAX_DELETED_AT_ONCE": (LARGE_LEASE_KEYS, 4096),
        "MAX_EXPIRED_PER_ENTRY": (4, 2048),
    },
    "anchor.fsm.apply.history": {
        "RECORD_CHANGES": 2,
        "MAX_TRIMMED_RECORDS": 32,
        "LARGE_DELETION_KEYS": 32,
    },
    "anchor.fsm.apply.kv": {"MIN_BULK_KEYS": 8, "KEYS_PER_LOOKUP": 16, "MAX_PURGED_KEYS": 2},
    "anchor.fsm.bodies": {"MIN_SEPARATED_BYTES": LARGE_VALUE_BYTES},
    "anchor.fsm.machine": {"MAX_NOTIFIED_CHANGES": 32},
    "anchor.fsm.mvcc.cache_limit": {"LARGE_RECORD_BYTES": 2048},
    "anchor.fsm.mvcc.changed_keys": {"STEP_CHANGES": 16},
    "anchor.fsm.mvcc.key_counts": {"BUCKET_KEYS": 4, "MAX_BUCKET_KEYS": 16},
    "anchor.fsm.mvcc.recent_changes": {"MAX_BYTES": 16 << 10, "MAX_UNWATCHED_BYTES": 8192},
    "anchor.fsm.mvcc.revocations": {"MAX_SKIPPED_KEYS": LARGE_LEASE_KEYS},
    "anchor.fsm.mvcc.revoked_changes": {"PAGE_KEYS": 4},
    "anchor.fsm.mvcc.skip_index": {"MIN_SPAN_REVISIONS": 3},
    "anchor.fsm.queries.catch_up": {"MAX_AHEAD_BYTES": 64 << 10},
    "anchor.fsm.queries.quiet_spans": {"MAX_CHAIN_REVISIONS": 256},
    "anchor.fsm.queries.old_listing": {"MIN_REVISIONS": 50},
    "anchor.fsm.queries.source": {"MAX_BATCH_RECORDS": 16, "STEP_CHANGES": 16},
    "anchor.fsm.queries.window": {"PAGE_BYTES": 16 << 10, "WINDOW_BYTES": 32 << 10},
    "anchor.fsm.reads": {
        "MIN_SCAN_KEYS": 8,
        "MAX_RANGE_KEYS": 16,
        "BATCH_BYTES": 8192,
        "MAX_FILTERED_REVISIONS": 16,
    },
    "anchor.fsm.write_buffer": {"MAX_CHANGES": 32},
    "anchor.node.reads.context": {"INLINE_BYTES": 2048, "CHUNK_BYTES": 2048},
    "anchor.node.reads.listing": {"CHUNK_BYTES": 2048, "VALUES_PAGE_BYTES": 16 << 10},
    "anchor.node.reads.pinned_state": {"_BATCH_RECORDS": 16},
    "anchor.node.reads.queries": {"_MAX_KEYS_AT_ONCE": LARGE_LEASE_KEYS},
    "anchor.node.reads.session_keys": {"MAX_KEYS": 6},
    "anchor.node.reads.snapshot": {"MAX_UNDONE_REVISIONS": 16},
    "anchor.node.reads.usage": {"_STEP_BYTES": 8192},
    "anchor.node.watch.fan_out": {
        "CATCH_UP_BYTES": 2048,
        "PAYLOAD_BYTES": 2048,
        "_STEP_CHANGES": 4,
    },
    "anchor.node.watch.unsynced": {"_PAGED_BYTES": 2048},
    "anchor.storage.state.separation": {"LARGE_RECORD_BYTES": 1024},
}
