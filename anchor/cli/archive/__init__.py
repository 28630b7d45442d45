"""Saves, describes and restores backups, and reads archives through :mod:`anchor.storage.replay`.

``snapshot.py`` has ``snapshot info`` and ``snapshot restore`` for a location, and ``source.py``
serves ``--archive``. ``backup_file.py`` has the ``snapshot`` subcommands for one backup, which
``single_backup.py`` opens and ``unpacking.py`` may have to unpack.
Import them only when they are needed, because they load RocksDB.
"""
