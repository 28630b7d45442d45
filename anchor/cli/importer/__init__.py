"""Prepares a file for ``import``: converts it to JSON lines that a node will accept.

``readers.py`` detects the format, and chooses a converter from :mod:`anchor.formats` or the one in
``etcd_snapshot.py``. ``validation.py`` checks the result. The last two use the server's own
parsers, which is why this package lies above the server.
"""
