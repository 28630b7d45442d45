"""What a certificate is shown with: those who vouch for it, as far as they are known here.

OpenSSL would look for them in each handshake anew, and check all signatures, if it were not given
them beforehand: a quarter of what a handshake costs.
"""

from __future__ import annotations

import os
import ssl
from contextlib import contextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from pathlib import Path

_BEGINS = "-----BEGIN CERTIFICATE-----"


def show_with_issuers(
    context: ssl.SSLContext, certificate: Path, key: Path, shown: Mapping[str, object]
) -> None:
    """Have a context, which trusts an authority, show a certificate in this way.

    ``shown`` is what ``SSLObject.getpeercert`` gives of it. Where this cannot be done, all stays as
    it was: the files are fit, and only cost more.
    """
    own = certificate.read_text(encoding="ascii", errors="replace")
    if own.count(_BEGINS) != 1 or not hasattr(os, "memfd_create"):
        return  # they are in the file; or this is macOS, say
    issuers = _issuers(context, shown)
    if not issuers:
        return
    try:
        with _readable("\n".join((own, *issuers)).encode()) as path:
            context.load_cert_chain(path, key, password=lambda: b"")
    except OSError:  # no /proc, say
        context.load_cert_chain(certificate, key, password=lambda: b"")


def _issuers(context: ssl.SSLContext, shown: Mapping[str, object]) -> list[str]:
    """Give who vouches for it, who vouches for that one, and so on; in PEM."""
    known = {
        str(each["subject"]): (str(each["issuer"]), encoded)
        for each, encoded in zip(context.get_ca_certs(), context.get_ca_certs(True), strict=True)
    }
    found = []
    issuer = str(shown["issuer"])
    while issuer in known:  # who vouches for himself is the last
        issuer, encoded = known.pop(issuer)
        found.append(ssl.DER_cert_to_PEM_cert(encoded))
    return found


@contextmanager
def _readable(content: bytes) -> Iterator[str]:
    """Give a path at which this can be read: OpenSSL takes certificates from files alone."""
    with os.fdopen(os.memfd_create("certificates"), "wb") as file:
        file.write(content)
        file.flush()
        yield f"/proc/self/fd/{file.fileno()}"
