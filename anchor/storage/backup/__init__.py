"""Backup, restore and disaster recovery. :mod:`anchor.node.backups` has the backup schedule."""
