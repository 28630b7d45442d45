"""Decodes the certificate fields that ``ssl`` does not expose (RFC 5280 §4.1, in X.690's DER).

Importing ``cryptography`` would cost every node memory. ``validation.py`` uses this module to check
a certificate with its key and CA.
"""

from __future__ import annotations

import base64
import re
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pathlib import Path

_PEM = re.compile(rb"-----BEGIN CERTIFICATE-----(.*?)-----END CERTIFICATE-----", re.DOTALL)
_VERSION_TAG, _EXTENSIONS_TAG = 0xA0, 0xA3
_ISSUER, _SUBJECT = 2, 4  # positions in TBSCertificate, after the optional version
_EXTENDED_KEY_USAGE = bytes.fromhex("551d25")  # 2.5.29.37
_SERVER_AUTH = bytes.fromhex("2b06010505070301")  # 1.3.6.1.5.5.7.3.1


def allows_server_authentication(der: bytes) -> bool:
    """Return whether a certificate may identify a server; False if it cannot be decoded.

    Without an extended key usage, a certificate allows every purpose (RFC 5280 §4.2.1.12).
    """
    try:
        extensions = dict(_fields(der)).get(_EXTENSIONS_TAG)
        for _, extension in _sequence(extensions) if extensions else ():
            (_, identifier), *_, (_, value) = _elements(extension)
            if identifier == _EXTENDED_KEY_USAGE:
                return any(purpose == _SERVER_AUTH for _, purpose in _sequence(value))
    except (IndexError, ValueError):
        return False
    return True


def trust_file_for(certificate: Path, ca: Path) -> Path:
    """Return the file with which a local client can verify a server that has this certificate.

    That is ``ca`` if the chain names one of its CAs as an issuer. Otherwise it is the certificate
    file itself, whose intermediates also verify the other nodes.
    """
    try:
        issuers, subjects = _names_in(certificate, _ISSUER), _names_in(ca, _SUBJECT)
    except (OSError, IndexError, ValueError):
        return ca  # the node or the client reports the unusable file
    return ca if issuers & subjects else certificate


def _names_in(file: Path, position: int) -> set[bytes]:
    blocks = _PEM.findall(file.read_bytes())
    return {_fields(base64.b64decode(block))[position][1] for block in blocks}


def _fields(der: bytes) -> list[tuple[int, bytes]]:
    """Return the fields of the signed part of a certificate, without its version."""
    _, signed = _sequence(der)[0]
    return [field for field in _elements(signed) if field[0] != _VERSION_TAG]


def _sequence(der: bytes) -> list[tuple[int, bytes]]:
    return _elements(_elements(der)[0][1])


def _elements(der: bytes) -> list[tuple[int, bytes]]:
    """Return the tag and content of consecutive elements. Raises IndexError or ValueError."""
    elements, start = [], 0
    while start < len(der):
        tag, length = der[start], der[start + 1]
        start += 2
        if length & 0x80:  # X.690 §8.1.3.5: the low bits count the bytes of the length
            end = start + (length & 0x7F)
            length, start = int.from_bytes(der[start:end]), end
            if not length:
                raise ValueError("an element has no definite length")
        if start + length > len(der):
            raise ValueError("an element is truncated")
        elements.append((tag, der[start : start + length]))
        start += length
    return elements
