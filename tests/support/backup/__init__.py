"""Backup files, archives and keys, shared by several test directories."""
