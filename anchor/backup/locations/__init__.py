"""Backup locations: a directory or S3-compatible storage, and encryption in the age format.

:func:`open_location` returns a :class:`Location`, which stores objects. Content passes
as an iterable of chunks, so that streams can be chained in bounded memory::

    location.create(name, age.encrypt(chunks, recipients))
    chunks = age.decrypt(location.read(name), age.load_identities(path))

:mod:`~anchor.backup.locations.backups` names and lists the full backups in a location.

All calls block. S3 and age load large libraries that start threads, so a node uses them only in its
child processes. Importing this package loads neither.
"""

from __future__ import annotations

from pathlib import Path

from anchor.backup.locations.directory import DirectoryLocation
from anchor.backup.locations.interface import Location, LocationError, Problem, StoredObject
from anchor.settings import S3_SCHEME

__all__ = ["Location", "LocationError", "Problem", "StoredObject", "open_location"]


def open_location(address: str | Path) -> Location:
    """Open a directory or ``s3://BUCKET/PREFIX``, without accessing it yet.

    The ``AWS_*`` variables configure S3. Raises LocationError if they are incomplete or invalid.
    """
    if isinstance(address, str) and address.startswith(S3_SCHEME):
        from anchor.backup.locations.s3 import S3Location  # noqa: PLC0415 - loads obstore

        return S3Location(address)
    return DirectoryLocation(Path(address))
