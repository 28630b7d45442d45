"""The commands that read an archive, through :mod:`anchor.storage.replay`.

``snapshot.py`` has ``snapshot info`` and ``snapshot restore`` for a location, and ``source.py``
serves ``--archive``. Import them only when they are needed, because they load RocksDB.
"""
