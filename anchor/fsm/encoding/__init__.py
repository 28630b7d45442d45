"""The byte formats of commands in the log and of records in the store.

======================  =======================================================
``batches.py``          batches of commands, and their validation
``commands.py``         single commands, using protobuf
``transactions.py``     transactions, using protobuf
``fast_path.py``        a faster, hand-written codec for common writes
``records.py``          records of values, origins and the applied state
``session_records.py``  records of sessions
``cached_results.py``   results cached for sessions and idempotency keys
======================  =======================================================
"""
