"""Credentials: certificates, keys, tokens, access records and TLS hellos.

Files are copied and edited by people, records may come from members of a newer version, and tokens
and hellos come from any client. An input is a byte that selects the parser, followed by its data.
"""

from __future__ import annotations

import base64
import ssl
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

from anchor.security import pki_directory
from anchor.security.admin_hash import read_admin_hash
from anchor.security.auth_header import parse_authorization
from anchor.security.client_hello import prefers_x25519
from anchor.security.credentials import BadCredentials, load
from anchor.security.names import ADMIN_HASH_FILE, CA_FILE, CA_KEY_FILE, NODE_FILES
from anchor.security.passwords import hash_password, login_token
from anchor.security.permissions import Permissions, prefix_range, single_key_range
from anchor.security.users import (
    LOGINS,
    ROLE,
    USER,
    Accounts,
    LoginKeys,
    Token,
    User,
    encode_role,
    hash_token,
    token_record_name,
)
from tests.fuzzing.target import Target, kind_of, require
from tests.support.security.handshakes import hello_of
from tests.support.security.pki import create_pki, files_in

PERMISSIONS = Permissions((prefix_range(b"a/"),), (single_key_range(b"b"),), sees_state=True)
KEY = b"k" * 32
HASHED = hash_token(b"t")


class Reader(NamedTuple):
    """A parser, a valid input for it, and its declared errors."""

    read: Callable[[bytes], object]
    example: bytes
    declared: tuple[type[Exception], ...] = ()


def _records() -> dict[bytes, bytes]:
    password_hash = hash_password("secret")
    return {
        USER + b"u": User(PERMISSIONS, ("r",), password_hash).encode(),
        ROLE + b"r": encode_role(PERMISSIONS),
        token_record_name(HASHED): Token("u", 5).encode(),
        LOGINS: LoginKeys((KEY,), 5).encode(),
    }


def _use(records: dict[bytes, bytes], name: bytes, record: bytes) -> object:
    """Replace one record and look up all users' permissions. No error is declared."""
    accounts = Accounts.load(3, {**records, name: record})
    permissions = [accounts.permissions_of(user) for user in accounts.users]
    login = login_token("u", User().password or "x", KEY)
    result = accounts.login_user(login), accounts.tokens_of("u")
    for user in accounts.users.values():
        user.encode()
    accounts.with_login_key()
    return [bool(permissions), *map(bool, result)]


class CertificateDirectory:
    """A directory made by ``secure new``, in which one file at a time is replaced."""

    def __init__(self, root: Path) -> None:
        self.path = create_pki(root / "secure", "node1")
        self.node = self.path / "node1"

    def readers(self) -> Iterator[Reader]:
        """Yield a parser for each of its files."""
        files = files_in(self.node)
        for name in (*NODE_FILES, CA_FILE):
            use = partial(self._with_content, self.node / name, lambda: load(files, "node1"))
            yield Reader(use, (self.node / name).read_bytes(), (BadCredentials,))
        for name in (CA_FILE, CA_KEY_FILE):
            use = partial(
                self._with_content, self.path / name, lambda: pki_directory._load_ca(self.path)
            )
            yield Reader(use, (self.path / name).read_bytes(), (pki_directory.PkiError,))
        certificate = self.node / NODE_FILES[0]
        use = partial(self._with_content, certificate, lambda: pki_directory.renew(self.path))
        yield Reader(use, certificate.read_bytes(), (pki_directory.PkiError,))
        hashed = self.node / ADMIN_HASH_FILE
        use = partial(self._with_content, hashed, lambda: read_admin_hash(hashed))
        yield Reader(use, hashed.read_bytes(), (ValueError,))

    def _with_content(self, path: Path, action: Callable[[], object], content: bytes) -> object:
        originals = {each: each.read_bytes() for each in (path, *self.node.iterdir())}
        path.write_bytes(content)
        try:
            return bool(action())
        finally:
            for each, before in originals.items():
                if each.read_bytes() != before:
                    each.write_bytes(before)


class CredentialParsers:
    """Dispatches inputs to the parsers."""

    def __init__(self, readers: list[Reader]) -> None:
        self.readers = readers

    def fuzz(self, data: bytes) -> set[str]:
        """Parse one input. Declared: the parser's own errors, with one-line messages."""
        if not data:
            return set()
        number = data[0] % len(self.readers)
        reader = self.readers[number]
        try:
            result = reader.read(data[1:])
        except reader.declared as error:
            require("\n" not in str(error), "multi-line error", error)
            return {f"{number}: {kind_of(error)}"}
        return {f"{number}: {result!r}"[:50]}


@contextmanager
def open_target(_recorded: Path | None = None) -> Iterator[Target]:
    """Yield the target, with a valid input for each parser as seeds."""
    records = _records()
    readers = [Reader(partial(_use, records, name), record) for name, record in records.items()]
    readers.append(Reader(lambda data: parse_authorization(data) is None, b"Bearer anchor_x"))
    basic = b"Basic " + base64.b64encode(b"ann:anchor_" + b"x" * 43)
    readers.append(Reader(lambda data: bool(parse_authorization(data)), basic))
    for curve in ("prime256v1", "secp384r1"):
        with suppress(ssl.SSLError):
            readers.append(Reader(prefers_x25519, hello_of(curve)))
    with tempfile.TemporaryDirectory() as root:
        readers += CertificateDirectory(Path(root)).readers()
        seeds = [bytes([number]) + reader.example for number, reader in enumerate(readers)]
        yield Target(CredentialParsers(readers).fuzz, seeds, head_bytes=1)
