"""Preloading the chain of issuers that a node presents."""

from __future__ import annotations

import os
import ssl
from pathlib import Path
from typing import Any

import pytest

from anchor.security.cert_chain import preload_chain
from anchor.security.certificates import CertificateAuthority
from tests.security.folders import below_a_root

pytestmark = pytest.mark.skipif(not hasattr(os, "memfd_create"), reason="needs memfd_create")


class Noting(ssl.SSLContext):
    """Records the chain that it is given. Without ``reads_all``, it cannot read a memfd."""

    reads_all = True
    shown = b""

    def load_cert_chain(self, certfile: Any, keyfile: Any = None, password: Any = None) -> None:
        """Record the chain instead of loading it."""
        assert Path(keyfile).read_text().startswith("-----BEGIN PRIVATE KEY")
        assert password() == b""
        if not self.reads_all and Path(certfile).parent != Path(keyfile).parent:
            raise FileNotFoundError(certfile)
        self.shown = Path(certfile).read_bytes()


def shown_by(directory: Path, own: bytes, trusted: bytes, *, reads_all: bool = True) -> bytes:
    """Return the preloaded chain for the certificate in ``own``, or b"" if there is none."""
    certificate, key = directory / "node.crt", directory / "node.key"
    certificate.write_bytes(own)
    key.write_bytes(CertificateAuthority.new().pair.key)
    context = Noting(ssl.PROTOCOL_TLS_SERVER)
    context.reads_all = reads_all
    context.load_verify_locations(cadata=trusted.decode())
    issuer = ((("commonName", "for us"),),)
    preload_chain(context, certificate, key, {"issuer": issuer})
    return context.shown


def test_each_is_followed_by_who_vouches_for_it(tmp_path: Path) -> None:
    """RFC 5246 §7.4.2, whatever the order and other content of the CA file."""
    authority, root = below_a_root()
    own, issuer = authority.for_node("node1").certificate, authority.pair.certificate
    trusted = CertificateAuthority.new().pair.certificate + root + issuer
    shown = shown_by(tmp_path, own, trusted)
    assert shown.replace(b"\n\n", b"\n") == own + issuer + root
    assert shown_by(tmp_path, own, issuer).replace(b"\n\n", b"\n") == own + issuer


def test_what_is_in_the_file_already_stays(tmp_path: Path) -> None:
    authority, root = below_a_root()
    own, issuer = authority.for_node("node1").certificate, authority.pair.certificate
    assert shown_by(tmp_path, own + issuer, issuer + root) == b""
    assert shown_by(tmp_path, own, CertificateAuthority.new().pair.certificate) == b""


def test_where_files_alone_can_be_read_the_certificate_is_shown_as_it_is(tmp_path: Path) -> None:
    authority, _ = below_a_root()
    own = authority.for_node("node1").certificate
    assert shown_by(tmp_path, own, authority.pair.certificate, reads_all=False) == own
