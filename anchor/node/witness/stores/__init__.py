"""Keeps the witness record in a shared directory, in S3, or in another anchor cluster.

The caller's duties, in order:

1. Call ``open_store`` with a location from ``parse_location``. This does not access it yet.
2. Call the store's ``probe`` before the first ``create``. It raises ``UnsafeStorageError`` if the
   storage does not enforce conditional writes.
3. Call ``read`` and ``swap``. Never write the same data twice, because a tag may be its hash.
4. Call ``close``.

Every call blocks only the calling greenlet, has a timeout, and raises ``WitnessError``. A
write that raises may still take effect.

================  =================================================================================
``store.py``      the node's side: sends each call to a child process
``worker.py``     that process
``interface.py``  the operations and errors of all backends
``directory.py``  the backend for a directory
``cleaner.py``    removes that backend's old files in the background
``s3.py``         the backend for S3
``cluster.py``    the backend for another anchor cluster
================  =================================================================================
"""
