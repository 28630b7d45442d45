"""The ``snapshot`` subcommands.

``subcommand.py`` runs them, and passes snapshots of etcd to ``etcd_snapshot.py``.
"""
