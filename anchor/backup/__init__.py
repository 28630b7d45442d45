"""Backups: full backups, the continuous archive, and restoring from either.

Each directory imports only those below it. A node runs the first two, and passes them what they
need as a ``Host`` (``scheduled/host.py``). The command line uses the others.

===============  ===================================================================================
``continuous/``  copies the log to the location, and checks regularly that the result restores
``scheduled/``   takes full backups on a schedule, and applies retention
``replay/``      rebuilds a past state from a full backup and the segments after it
``files/``       the format of a full backup; restoring one, and ``recover``
``archive/``     the format and the names of segments, gap records and markers
``locations/``   directories and S3, and encryption
===============  ===================================================================================
"""
