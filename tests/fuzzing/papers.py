"""By what somebody proves who it is: certificates and keys, tokens, access records, first bytes.

Files come from people, who copy and edit them; records from members, whose version may be newer;
tokens and hellos from anybody. An input is a byte that says who reads the rest.
"""

from __future__ import annotations

import ssl
import tempfile
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from anchor.security import pki_directory
from anchor.security.admin_hash import read_admin_hash
from anchor.security.client_hello import prefers_x25519
from anchor.security.credentials import BadCredentials, load
from anchor.security.names import ADMIN_HASH_FILE, CA_FILE, CA_KEY_FILE, NODE_FILES
from anchor.security.passwords import hash_password, login_token
from anchor.security.permissions import Permissions, prefix_range, single_key_range
from anchor.security.tokens import parse_authorization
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
from tests.security.folders import files_in, made_in
from tests.security.test_hello import hello_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

RIGHTS = Permissions((prefix_range(b"a/"),), (single_key_range(b"b"),), sees_state=True)
KEY = b"k" * 32
HASHED = hash_token(b"t")


class Reader(NamedTuple):
    """Who reads something, what that looks like, and the error declared for what is none."""

    read: Callable[[bytes], object]
    example: bytes
    declared: tuple[type[Exception], ...] = ()


def _records() -> dict[bytes, bytes]:
    kept = hash_password("secret")
    return {
        USER + b"u": User(RIGHTS, ("r",), kept).encode(),
        ROLE + b"r": encode_role(RIGHTS),
        token_record_name(HASHED): Token("u", 5).encode(),
        LOGINS: LoginKeys((KEY,), 5).encode(),
    }


def _use(records: dict[bytes, bytes], name: bytes, record: bytes) -> object:
    """Have everybody's rights looked up where one record is another. Nothing is declared."""
    accounts = Accounts.load(3, {**records, name: record})
    rights = [accounts.permissions_of(user) for user in accounts.users]
    login = login_token("u", User().password or "x", KEY)
    found = accounts.login_user(login), accounts.tokens_of("u")
    for user in accounts.users.values():
        user.encode()
    accounts.with_login_key()
    return [bool(rights), *map(bool, found)]


class Folder:
    """One that ``secure new`` has made, in which a file is another for a moment."""

    def __init__(self, root: Path) -> None:
        self.path = made_in(root / "secure", "node1")
        self.node = self.path / "node1"

    def readers(self) -> Iterator[Reader]:
        """Give who reads its files."""
        files = files_in(self.node)
        for name in (*NODE_FILES, CA_FILE):
            use = partial(self._with, self.node / name, lambda: load(files, "node1"))
            yield Reader(use, (self.node / name).read_bytes(), (BadCredentials,))
        for name in (CA_FILE, CA_KEY_FILE):
            use = partial(self._with, self.path / name, lambda: pki_directory._load_ca(self.path))
            yield Reader(use, (self.path / name).read_bytes(), (pki_directory.PkiError,))
        certificate = self.node / NODE_FILES[0]
        use = partial(self._with, certificate, lambda: pki_directory.renew(self.path))
        yield Reader(use, certificate.read_bytes(), (pki_directory.PkiError,))
        hashed = self.node / ADMIN_HASH_FILE
        use = partial(self._with, hashed, lambda: read_admin_hash(hashed))
        yield Reader(use, hashed.read_bytes(), (ValueError,))

    def _with(self, path: Path, do: Callable[[], object], content: bytes) -> object:
        whole = {each: each.read_bytes() for each in (path, *self.node.iterdir())}
        path.write_bytes(content)
        try:
            return bool(do())
        finally:
            for each, before in whole.items():
                if each.read_bytes() != before:
                    each.write_bytes(before)


class Papers:
    """All readers."""

    def __init__(self, readers: list[Reader]) -> None:
        self.readers = readers

    def fuzz(self, given: bytes) -> set[str]:
        """Something to be read. Declared: for each reader what it names, and in one line."""
        if not given:
            return set()
        number = given[0] % len(self.readers)
        reader = self.readers[number]
        try:
            found = reader.read(given[1:])
        except reader.declared as error:
            require("\n" not in str(error), "more than a line", error)
            return {f"{number}: {kind_of(error)}"}
        return {f"{number}: {found!r}"[:50]}


@contextmanager
def opened(_heard: Path | None = None) -> Iterator[Target]:
    """Begin with good ones."""
    records = _records()
    readers = [Reader(partial(_use, records, name), record) for name, record in records.items()]
    readers.append(Reader(lambda given: parse_authorization(given) is None, b"Bearer anchor_x"))
    for curve in ("prime256v1", "secp384r1"):
        with suppress(ssl.SSLError):
            readers.append(Reader(prefers_x25519, hello_of(curve)))
    with tempfile.TemporaryDirectory() as root:
        readers += Folder(Path(root)).readers()
        seeds = [bytes([number]) + reader.example for number, reader in enumerate(readers)]
        yield Target(Papers(readers).fuzz, seeds, head_bytes=1)
