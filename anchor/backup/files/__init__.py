"""Backup, restore and disaster recovery. :mod:`anchor.backup.scheduled` has the backup schedule."""
