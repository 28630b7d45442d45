"""The commands that read an archive, through :mod:`anchor.storage.replay`.

``snapshot.py`` has ``snapshot info`` and ``snapshot restore`` for a location, and ``source.py``
serves ``--archive``. ``single_backup.py`` opens one backup, which ``unpacking.py`` may have to
unpack.
Import them only when they are needed, because they load RocksDB.
"""
