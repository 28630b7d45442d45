"""Which part of an Authorization header counts as a token."""

from base64 import b64encode

import pytest

from anchor.security.auth_header import parse_authorization
from anchor.security.passwords import login_token
from anchor.security.users import new_token
from tests.support.security.issuers import FakeIssuer

STORED, LOGIN = new_token().encode(), login_token("ann: é", "hash", b"key")
TOKENS = {
    "stored": STORED,
    "stored without TLS": b"plain_" + STORED,
    "login": LOGIN,
    "login without TLS": b"plain_" + LOGIN,
    "JWT": FakeIssuer().token().encode(),
}


@pytest.mark.parametrize("kind", TOKENS)
@pytest.mark.parametrize("form", [b"ann:%b", b":%b", b"\xe9:%b\n"])
def test_a_token_can_be_the_password(kind, form):
    for scheme in b"Basic ", b"basic  ":
        assert parse_authorization(scheme + b64encode(form % TOKENS[kind])) == TOKENS[kind]


@pytest.mark.parametrize(
    "password",
    [b"", b"secret", b"anchor_2024", b"plain_text", b"login_a:b", b"eye.of.newt", b"\xff"],
)
def test_another_password_is_no_token(password):
    assert parse_authorization(b"Basic " + b64encode(b"ann:" + password)) == b""


def test_a_token_counts_only_as_the_password_in_valid_basic_credentials():
    encoded = b64encode(b"ann:" + STORED)
    for credentials in b64encode(STORED), b64encode(STORED + b":"), STORED, b"\xff" + encoded, b" ":
        assert parse_authorization(b"Basic " + credentials) == b""
    assert parse_authorization(b"Digest " + encoded) == b""
