"""Choosing a curve from the ClientHello."""

from __future__ import annotations

import random
import ssl

import pytest

from anchor.security.client_hello import prefers_x25519
from tests.support.security.handshakes import hello_of


@pytest.mark.system
def test_the_curve_of_the_key_share_is_chosen() -> None:
    """Another curve would force a retry. TLS 1.2 has no key share."""
    assert prefers_x25519(hello_of("X25519"))
    assert not prefers_x25519(hello_of("prime256v1"))
    assert not prefers_x25519(hello_of("secp384r1"))
    assert not prefers_x25519(hello_of("X25519", ssl.TLSVersion.TLSv1_2))


def test_a_client_that_must_retry_gets_x25519_if_it_supports_it() -> None:
    p384 = hello_of("secp384r1")
    groups = b"\x00\x0a\x00\x04\x00\x02\x00\x18"
    assert p384.count(groups) == 1
    for known, is_preferred in ((b"\x00\x17\x00\x1d", True), (b"\x00\x17\x1d\x00", False)):
        extended = b"\x00\x0a\x00\x08\x00\x06\x00\x18" + known
        assert prefers_x25519(p384.replace(groups, extended)) is is_preferred


def test_malformed_input_never_raises() -> None:
    hello, rng = hello_of("X25519"), random.Random(3)
    for end in range(len(hello)):
        prefers_x25519(hello[:end])
        prefers_x25519(hello[:end] + rng.randbytes(rng.randrange(100)))
