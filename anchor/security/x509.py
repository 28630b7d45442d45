"""Decodes the certificate fields that ``ssl`` does not expose (RFC 5280 §4.1, in X.690's DER).

Importing ``cryptography`` would cost every node memory. ``validation.py`` uses this module to check
a certificate with its key and CA.
"""

from __future__ import annotations

import base64
import re
import ssl
from contextlib import suppress
from pathlib import Path

from anchor.conventions.files import read_pem

_PEM = re.compile(rb"-----BEGIN CERTIFICATE-----(.*?)-----END CERTIFICATE-----", re.DOTALL)
_VERSION_TAG, _EXTENSIONS_TAG, _KEY_ID_TAG = 0xA0, 0xA3, 0x80
_ISSUER, _SUBJECT = 2, 4  # positions in TBSCertificate, after the optional version
_EXTENDED_KEY_USAGE = bytes.fromhex("551d25")  # 2.5.29.37
_SUBJECT_KEY, _AUTHORITY_KEY = bytes.fromhex("551d0e"), bytes.fromhex("551d23")  # 2.5.29.14 and 35
_SERVER_AUTH = bytes.fromhex("2b06010505070301")  # 1.3.6.1.5.5.7.3.1
_UNUSABLE_FILE = OSError, IndexError, ValueError


def allows_server_authentication(der: bytes) -> bool:
    """Return whether a certificate may identify a server; False if it cannot be decoded.

    Without an extended key usage, a certificate allows every purpose (RFC 5280 §4.2.1.12).
    """
    try:
        usage = _extension(der, _EXTENDED_KEY_USAGE)
        return usage is None or any(purpose == _SERVER_AUTH for _, purpose in _sequence(usage))
    except IndexError, ValueError:
        return False


def trust_file_for(certificate: Path, ca: Path) -> Path:
    """Return the file with which a local client can verify a server that has this certificate.

    That is ``ca`` if the chain names one of its CAs as an issuer, or else the system's file with
    the chain's root. The last resort is the certificate file itself, which verifies the other nodes
    only if it has their issuer.
    """
    try:
        chain = _certificates_in(certificate)
        subjects = {_fields(each)[_SUBJECT][1] for each in chain}
        cas = _certificates_in(ca) if ca != certificate else []
        if any(_is_issuer(one, each) for one in cas for each in chain):
            return ca
    except _UNUSABLE_FILE:
        return ca  # the node or the client reports that
    # A self-signed certificate may share its name with any other.
    top = [each for each in chain if _fields(each)[_ISSUER][1] not in subjects]
    return (_system_file_with_issuer(top[0]) if top else None) or certificate


def _system_file_with_issuer(der: bytes) -> Path | None:
    """Return the first of the system's files of trusted CAs that has a certificate's issuer."""
    paths = ssl.get_default_verify_paths()
    bundle = [Path(paths.cafile)] if paths.cafile else []
    hashed = sorted(Path(paths.capath).glob("*.[0-9]")) if paths.capath else []
    for file in (*bundle, *hashed):
        with suppress(*_UNUSABLE_FILE):
            if any(_is_issuer(each, der) for each in _certificates_in(file)):
                return file
    return None


def _is_issuer(ca: bytes, der: bytes) -> bool:
    """A CA that was created again has the same name, but not the key ID (RFC 5280 §4.2.1.1)."""
    if _fields(ca)[_SUBJECT] != _fields(der)[_ISSUER]:
        return False
    wanted, own = _extension(der, _AUTHORITY_KEY), _extension(ca, _SUBJECT_KEY)
    if wanted is None or own is None:
        return True
    return dict(_sequence(wanted)).get(_KEY_ID_TAG) in {None, _elements(own)[0][1]}


def _certificates_in(file: Path) -> list[bytes]:
    return [base64.b64decode(block) for block in _PEM.findall(read_pem(file))]


def _extension(der: bytes, wanted: bytes) -> bytes | None:
    extensions = dict(_fields(der)).get(_EXTENSIONS_TAG)
    for _, extension in _sequence(extensions) if extensions else ():
        (_, identifier), *_, (_, value) = _elements(extension)
        if identifier == wanted:
            return value
    return None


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
