"""The error codes of the HTTP API by status, for ``/openapi.json`` and the manual."""

ERRORS = {
    400: {
        "bad_request": "The request is invalid; `detail` says why.",
        "key_too_large": "The key exceeds the size limit.",
        "bad_etag": "`If-Match` or `If-None-Match` is malformed.",
        "conflicting_conditions": "A write has `If-Match` and `If-None-Match`.",
        "bad_session": "The session ID is not 32 hexadecimal digits.",
        "bad_sequence": "`X-Sequence` is malformed, or it or `X-Session` is missing.",
        "bad_acked": "`X-Acked` is not an integer below `X-Sequence`.",
        "bad_idempotency_key": "`Idempotency-Key` is malformed.",
        "bad_message": "`X-Message` is too long or not valid UTF-8.",
        "session_and_key": "A write in a session also has an `Idempotency-Key`.",
        "future_revision": "The revision does not exist yet, or the time is in the future.",
        "transaction_too_large": "The transaction would delete too many keys or bytes.",
    },
    401: {
        "unauthenticated": "The token is missing or unknown.",
    },
    403: {
        "forbidden": "The user lacks the permission that `detail` names.",
        "session_foreign": "The user may not use the write's session. Open a new one.",
        "foreign_page": "A web page from another origin sent the request.",
    },
    404: {
        "not_found": "The key or route does not exist.",
        "session_unknown": "The session never existed.",
        "session_foreign": "The session ID is from another cluster. Open a new one.",
        "key_session_unknown": "The session for the key never existed.",
        "key_session_foreign": "The session for the key is from another cluster.",
        "not_a_member": "The member to promote does not exist.",
        "no_witness": "There is no witness to reset.",
    },
    405: {
        "method_not_allowed": "The route does not support this method.",
    },
    408: {
        "request_timeout": "The client sent the request too slowly.",
    },
    409: {
        "membership_conflict": "Another member has this ID or address.",
        "incarnation_conflict": "The member with this ID had a different data directory.",
        "user_exists": "The user has other permissions, or a user starts with the issuer's name.",
        "tls_required": "An issuer needs a node that runs with `--secure`.",
        "last_administrator": "No administrator would remain.",
        "last_voter": "No voter would remain.",
        "quorum_would_be_lost": "Too few of the remaining voters are reachable.",
        "witness_conflict": "The location holds other data, or its record needs a reset.",
        "change_in_progress": "Another membership change is running. Retry.",
        "transfer_in_progress": "A leadership transfer is running. Retry.",
        "bench_running": "The node is running another load test. Retry.",
        "sequence_gap": "An earlier write of the session is missing.",
        "sequence_forgotten": "The write was applied, but its response is no longer available.",
        "session_full": "A retried write had attached too many keys to its session.",
    },
    410: {
        "session_expired": "The session has expired or was deleted.",
        "key_session_expired": "The session for the key has expired.",
        "compacted": "The revision or time is before the retained history.",
        "removed": "This node was removed from its cluster. Use another node.",
    },
    412: {
        "precondition_failed": "The condition does not hold. `ETag` is the current tag.",
    },
    413: {
        "value_too_large": "The value exceeds `--max-value-bytes`.",
        "body_too_large": "The body is too large for `/join` or `/txn`.",
    },
    414: {
        "target_too_long": "The URL is too long.",
    },
    415: {
        "unsupported_media_type": "`POST /kv` requires `application/x-ndjson`.",
    },
    417: {
        "expectation_failed": "`Expect` is not `100-continue`.",
    },
    422: {
        "witness_unreachable": "A voter cannot access the location of the new witness.",
        "witness_unsafe": "The location lacks atomic conditional writes, or is unsafe.",
        "witness_not_shared": "The voters see different storage at that location.",
        "keys_unavailable": "The node cannot fetch the keys of the issuer.",
        "sequence_reused": "A different request already used this sequence number.",
        "idempotency_key_reused": "A different request already used this key.",
        "unsupported_protocol": "The joining node's version is too old for the cluster.",
        "unreachable": "No node responds at the given address.",
        "wrong_node": "A different node responds at the given address.",
        "not_a_voter": "Leadership can be transferred only to a voter.",
    },
    431: {
        "head_too_large": "The request headers are too large.",
    },
    500: {
        "internal": "A bug in anchor. The node's log has details.",
    },
    501: {
        "not_implemented": "The request is not supported.",
    },
    503: {
        "no_leader": "There is no leader, or it is unreachable. Retry.",
        "overloaded": "The node is overloaded or stalled. Try another node.",
        "stopping": "The node is shutting down. Try another node.",
        "wrong_cluster": "The node appears to belong to another cluster. Use another node.",
        "not_ready": "A check of `/readyz` failed; see `detail`.",
        "upgrade_in_progress": "Finish the upgrade. For a query by time: no change has a time yet.",
        "rights_changed": "Permissions changed while the request was in flight. Retry.",
        "transfer_failed": "The target did not become the leader.",
    },
    504: {
        "timeout": "A read or a membership change timed out.",
        "commit_unknown": "The write may or may not have been applied.",
    },
    507: {
        "disk_full": "This node's disk is full, or too many others are. Deletes work.",
        "quota_exceeded": "The data exceeds `--quota-bytes`. Deletes and locks still work.",
    },
}
