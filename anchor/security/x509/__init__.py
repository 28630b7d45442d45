"""Reads and checks X.509 certificates with the standard library alone.

Importing ``cryptography`` would cost every node memory. ``validation.py`` checks a certificate with
its key and CA, ``expiry.py`` follows its issuers, and ``der.py`` decodes the fields that ``ssl``
does not expose.
"""

from __future__ import annotations
