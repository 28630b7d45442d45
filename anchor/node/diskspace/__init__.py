"""Disk space: the free-space reserve, the quota, and reclaiming the space of deleted data.

===================  ===============================================================================
``manager.py``       polls the components below and acts on what they report
``monitor.py``       measures free space and data size, and rejects writes that do not fit
``history_trim.py``  compacts the MVCC history when disk space is low
``compactor.py``     RocksDB compactions that free space
``reclaim.py``       reclaims the space of dead data on an idle node
``storage_load.py``  reports RocksDB's backlog for back-pressure
===================  ===============================================================================
"""
