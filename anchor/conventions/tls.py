"""How a client verifies a node. The fast command line shares it, so it imports only ``ssl``."""

from __future__ import annotations

import ssl


def client_context(ca_file: str) -> ssl.SSLContext:
    """Return a context that trusts the file's CAs, or else the system's. Raises OSError."""
    context = ssl.create_default_context(cafile=ca_file or None)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.options &= ~ssl.OP_IGNORE_UNEXPECTED_EOF  # a truncated response would look complete
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # as nodes and curl do
    # Python sets this flag, which rejects the CA of a plain `openssl req -x509`.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.set_alpn_protocols(["http/1.1"])
    return context
