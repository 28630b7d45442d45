"""Backups, restores and disaster recovery."""
