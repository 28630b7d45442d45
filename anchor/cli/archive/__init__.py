"""The commands that read an archive, through :mod:`anchor.storage.replay`.

``snapshot.py`` has ``snapshot info`` and ``snapshot restore`` for a location, and ``source.py``
serves ``--archive``. ``single_backup.py`` opens one backup that is encrypted or in S3.
Import them only when they are needed, because they load RocksDB.
"""
