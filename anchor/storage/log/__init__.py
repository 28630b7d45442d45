"""The Raft log and the hard state.

====================  ==============================================================================
``rocks_log.py``      the log on disk
``memory_log.py``     a log in memory, for tests and simulation
``checks.py``         the argument checks that both logs share
``sizes.py``          estimates the size of the log after an entry
``raft_database.py``  ``raft.db``, the RocksDB database that holds the log
``stable.py``         its other records: identity, term and vote, snapshot metadata
``kernel_sync.py``    syncs a file in the background, without a thread
``sync_mark.py``      a separate file that reveals lost synced writes
``sync_receipt.py``   records in the write-ahead log which writes were synced
====================  ==============================================================================
"""
