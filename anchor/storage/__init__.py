"""Everything a node keeps on its disk, and how it keeps its word about it.

A :class:`DataDirectory` is opened by one process, whole or not at all. In it are:

=====================  =========================================================================
``raft.db``            RocksDB: the log, the term and the vote, synced before anything is promised
``state/``             RocksDB: what the log has made of the keys; it has no log of its own
``snapshots/``         copies of the state as of one entry, which stand for the log before it
``synced``             how much of ``raft.db`` was durable: :mod:`~anchor.storage.sync_mark`
``ballast``            room for votes on a full disk: :mod:`~anchor.storage.disk_space`
``lock``               held by the process that has the directory open
=====================  =========================================================================

The caller's duties, in order
=============================

1. **Open** with ``DataDirectory.open(path, node_id)``. It makes the directory if there is nothing,
   and refuses it if anything is wrong with it. A ``StorageError`` is one line for the user: which
   file, what is wrong, what to do. Open after a fork, never before one: RocksDB has threads. Give
   the process a umask of ``0o077``: RocksDB makes files. ``warnings`` gets a line, now or later,
   for whatever a person should know about the disk.
2. **Belong**: while ``is_new``, either ``bootstrap`` a cluster or, once let into one,
   ``set_cluster_id``. Both are durable when they return; the latter may run beside appends.
3. **Append, then sync.** ``log.append`` is one write into the page cache; ``log.sync``, in a native
   thread, makes durable what was appended before it was called. Promise nothing in between. Syncs
   may run beside appends, not beside each other. An error of either is final: close, stop.
   Most syncs need no thread: ask ``log.begin_sync()`` first, which has the kernel do it if it can.
4. **Apply only what is durable here.** The state has no log of its own, and RocksDB writes it to
   disk when it likes. Were it ahead of the log after a power cut, nobody could tell that from a
   log that lost its end, and so it is refused. ``anchor.raft`` hands out committed entries so.
5. **Compact**: ``create_snapshot`` (native thread), ``log.record_snapshot(snapshot.metadata)``,
   ``log.drop_prefix(index)`` with an index the snapshot includes, less a tail for those that are
   slow; later ``log.reclaim()`` (native thread). ``snapshots.hold`` keeps the files of one that is
   being read.
6. **Install** what another node sent: a ``Reception`` takes the files and makes a snapshot of them,
   ``prepare`` a state that is not live yet (native thread). ``switch`` is one write, in its turn
   among the appends; load the state machine from the new ``state`` at once. After the sync,
   ``retire`` the old one (native thread).
7. **Scrub**: from a native thread, ``scrub().step()`` every now and then; close the scrub before
   the directory, and before ``retire``. Snapshots, scrub, ``reclaim`` and ``retire`` take turns.
8. **Watch the space**: once RocksDB has failed to write for want of it, it takes no more writes
   until it is opened again. Nothing synced is lost, but the node is out. So refuse clients' writes
   while ``room.free_bytes()`` is less than ``reserve_bytes()``: :mod:`~anchor.storage.disk_space`.

Beside a node
=============

- :mod:`~anchor.storage.backup` reads all of a state that goes on changing, as one consistent file
  (:mod:`~anchor.storage.backup_format`); :mod:`~anchor.storage.restore` makes the directory of a
  new cluster of it.
- :mod:`~anchor.storage.recovery` makes a stopped member's directory all there is, when the others
  are lost for good.

What may be called where
========================

The binding keeps the GIL inside reads and writes and releases it inside syncs and flushes. So:

=====================  =========================================================================
hub-safe, some µs      ``log``: all but the following; ``state.get``, ``state.write``,
                       ``room``: all but ``hold``; ``free_bytes``, ``reserve_bytes``, ``switch``,
                       ``snapshots.hold``, ``snapshots.release``. A read that misses the caches
                       waits for the disk.
blocks, GIL released   ``Reception``, for most of its time
blocks, GIL released   ``log.sync``, ``log.reclaim``, ``state.flush``, ``state.compact``
blocks, GIL held for   ``open``, ``bootstrap``, ``set_cluster_id``, ``create_snapshot``,
some ms here or there  ``prepare``, ``retire``, ``install``, ``close``; ``Scrub.step`` for the time
                       it is given
=====================  =========================================================================

What is checked
===============

A crash or a power cut may leave unsynced writes cut short or with zero-filled holes. Opening
discards them (:mod:`~anchor.storage.torn_tails`). Everything else is damage, and damage stops the
start, or the read or the scrub that meets it (``CorruptionError``):

- RocksDB checks the checksum of each log record at the start, and of each block of a table when it
  is read.
- It does not notice lengths that are wrong, holes, logs that are missing
  (:mod:`~anchor.storage.rocksdb_files.write_ahead_log`), and cannot know what it once had
  (:mod:`~anchor.storage.sync_mark`). We do, and look before RocksDB may repair
  (:mod:`~anchor.storage.inspection`).
- Identity, format, an unbroken log, a hard state not older than the log, and a state that this log
  can have made and can continue are checked at each opening.

The files
=========

========================  ==========================================================================
``directory.py``          opens the data directory, whole or not at all
``directory_lock.py``     lets one process have it
``network_volume.py``     and one host, where locks do not reach from one to the other
``ownership.py``          who may look into it
``inspection.py``         looks for damage in ``raft.db`` before RocksDB may repair it
``raft_database.py``      ``raft.db``
``stable.py``             its records beside the log: identity, term and vote, snapshot
``formats.py``            raises the directory format when a protocol needs that
``rocks_log.py``          the log in it
``memory_log.py``         a log in memory, for tests
``log_checks.py``         what both logs check
``log_sizes.py``          how large the log is after an entry
``kernel_sync.py``        syncs without a thread
``sync_mark.py``          finds out whether synced writes were lost
``sync_receipt.py``       records in the write-ahead log which writes were synced
``torn_tails.py``         discards the unsynced writes that a power cut left incomplete
``state.py``              the state's database
``large_records.py``      the sizes of its large values, for splitting batches
``state_cache.py``        its cache
``snapshots.py``          takes, finds and removes snapshots
``snapshot_manifest.py``  the list of a snapshot's files
``checkpoint.py``         copies a database that is in use
``hard_links.py``            links files, or copies them where there are no links
``snapshot_staging.py``          receives a snapshot
``backup.py``             makes a backup
``backup_format.py``      its file format
``backup_reader.py``      reads one
``restore.py``          makes a data directory of one
``recovery.py``           makes one member's directory all there is, when the others are lost
``force_new_cluster.py``        the entries with which a cluster goes on after either
``scrub.py``              reads everything now and then, to find damage
``disk_space.py``               free space, and how much of it is reserved
``rocks.py``              how RocksDB is opened
``rocksdb_files/``        reads RocksDB's own files
``errors.py``             what can be wrong with a disk
========================  ==========================================================================
"""

from __future__ import annotations

from anchor.storage.directory import DataDirectory, Installation
from anchor.storage.disk_space import Room
from anchor.storage.errors import (
    CorruptionError,
    DiskFullError,
    ForeignDirectoryError,
    LockedError,
    StorageError,
    UnsupportedFormatError,
    translate_os,
)
from anchor.storage.memory_log import MemoryLog
from anchor.storage.rocks_log import RocksLog
from anchor.storage.scrub import Scrub
from anchor.storage.snapshot_manifest import (
    SNAPSHOT_FORMAT,
    TABLE_SUFFIX,
    SnapshotManifest,
    checked_file,
)
from anchor.storage.snapshot_staging import Reception
from anchor.storage.snapshots import Snapshot, SnapshotStore
from anchor.storage.stable import Identity
from anchor.storage.state import RocksState

__all__ = [
    "SNAPSHOT_FORMAT",
    "TABLE_SUFFIX",
    "CorruptionError",
    "DataDirectory",
    "DiskFullError",
    "ForeignDirectoryError",
    "Identity",
    "Installation",
    "LockedError",
    "MemoryLog",
    "Reception",
    "RocksLog",
    "RocksState",
    "Room",
    "Scrub",
    "Snapshot",
    "SnapshotManifest",
    "SnapshotStore",
    "StorageError",
    "UnsupportedFormatError",
    "checked_file",
    "translate_os",
]
