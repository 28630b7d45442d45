"""Executes committed commands against staged state, which the state machine then commits.

===================  ==============================================================
``batch.py``         the entry point: decodes entries and dispatches their commands
``context.py``       the index, clock and digest trace of the current entry
``kv.py``            puts and deletes, and their revisions
``txn.py``           transactions
``expiry.py``        expiry of keys with a TTL or a session (lease)
``expiry_index.py``  the index records that find those keys
``sessions.py``      sessions (leases) and their exactly-once writes
``lease_grace.py``   the grace period after an election
``idempotency.py``   idempotency keys
``history.py``       history recording and compaction
``auth_records.py``  access records
===================  ==============================================================
"""
