"""Saves, describes and restores backups, and reads archives through :mod:`anchor.backup.replay`.

``source.py`` serves ``--archive``, and ``snapshot info`` and ``snapshot restore`` for a location.
``backup_file.py`` has the ``snapshot`` subcommands for one backup, which ``single_backup.py`` opens
and unpacks. Import them only when they are needed, because they load RocksDB.
"""
