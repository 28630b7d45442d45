"""The state machine's data on disk.

====================  ==============================================================================
``database.py``       one generation of the state: RocksDB without a write-ahead log
``cache.py``          sizes its block cache
``large_records.py``  indexes the sizes of large values, for splitting batches
``checkpoint.py``     copies the database while it is in use
====================  ==============================================================================
"""
