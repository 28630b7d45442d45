"""The client's TLS settings and authentication credentials.

Arguments override the environment (``ANCHOR_CA``, ``ANCHOR_CERT``, ``ANCHOR_KEY``,
``ANCHOR_TOKEN_FILE``, ``ANCHOR_TOKEN``), which overrides the default directory: the one that this
user last created with ``secure new``. The endpoint decides whether TLS is used:

- ``https://host:port`` uses TLS, and ``http://host:port`` does not.
- ``host:port`` uses TLS if the client has any of these settings. If they come only from the default
  directory, a loopback endpoint may fall back to plaintext, so that local test clusters need no
  configuration.

A token is sent only over TLS. The default directory's token is used only with that directory's CA.
"""

from __future__ import annotations

import ipaddress
import os
import ssl
from pathlib import Path
from typing import TYPE_CHECKING, TypeAlias, TypeVar

from anchor.client.connections import NotSent, connecting
from anchor.client.errors import BadCredentials
from anchor.security import default_directory
from anchor.security.names import ADMIN_TOKEN_FILE, CA_FILE
from anchor.settings import split_address

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

S = TypeVar("S")
StrPath: TypeAlias = "str | os.PathLike[str]"

VARIABLES = {
    "ca": "ANCHOR_CA",
    "cert": "ANCHOR_CERT",
    "key": "ANCHOR_KEY",
    "token": "ANCHOR_TOKEN",
    "token_file": "ANCHOR_TOKEN_FILE",
}
_TOKENS = {"token", "token_file"}

_SPEAKS_NO_TLS = {
    "HTTP_REQUEST", "PACKET_LENGTH_TOO_LONG", "RECORD_LAYER_FAILURE", "UNKNOWN_PROTOCOL",
    "UNSUPPORTED_PROTOCOL", "WRONG_VERSION_NUMBER",
}  # fmt: skip
_OTHER_AUTHORITY = "if it comes from another 'secure new', pass that --ca and --token-file"
_HAS_ENDED, _UNKNOWN_AUTHORITY, _OTHER_NAME = {10}, {18, 19, 20, 21}, {62, 64}  # X509_V_ERR_…


class Credentials:
    """TLS settings and a token. Files are read on first use, and again when they change."""

    def __init__(self, told: Mapping[str, str], folder: Path | None = None) -> None:
        """``settings`` uses the keys of VARIABLES; ``directory`` supplies the defaults."""
        self._authority = told.get("ca", "")
        self._pair = told.get("cert", ""), told.get("key", "")
        self._token_file = told.get("token_file", "")
        self._token = told.get("token", "")
        self.is_found = not told
        self._is_remembered = False  # the CA comes from the default directory
        if folder is not None:
            authority = folder / CA_FILE
            self._is_remembered = not self._authority
            self._authority = self._authority or str(authority)
            is_the_same = told.keys() <= {"ca"} and _are_alike(self._authority, authority)
            if is_the_same and (folder / ADMIN_TOKEN_FILE).exists():
                self._token_file = str(folder / ADMIN_TOKEN_FILE)
        self._files = tuple(filter(None, (self._authority, *self._pair)))
        self._made: tuple[list[int], ssl.SSLContext] | None = None

    def resolve(self, endpoint: str) -> str:
        """Add ``https://`` to a bare endpoint, unless it may fall back to plaintext."""
        if "://" in endpoint or (self.is_found and _is_here(endpoint)):
            return endpoint
        return f"https://{endpoint}"

    def context(self) -> ssl.SSLContext:
        """Return the TLS context. Raises BadCredentials."""
        try:
            times = [os.stat(file).st_mtime_ns for file in self._files]  # noqa: PTH116 - runs for every connection
        except OSError as error:
            raise BadCredentials(f"{error.filename}: {_why(error)}") from None
        if self._made is None or self._made[0] != times:
            self._made = times, self._make()
        return self._made[1]

    def _make(self) -> ssl.SSLContext:
        try:
            context = ssl.create_default_context(cafile=self._authority or None)
        except (ssl.SSLError, OSError) as error:
            raise _bad(self._authority, error, "is not a PEM certificate") from None
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        # Debian 12's Python sets this option, with which a truncated response looks complete.
        context.options &= ~getattr(ssl, "OP_IGNORE_UNEXPECTED_EOF", 0)
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # as nodes and curl do
        context.set_alpn_protocols(["http/1.1"])
        certificate, key = self._pair
        if certificate:
            try:
                context.load_cert_chain(certificate, key or None, password=lambda: b"")
            except (ssl.SSLError, OSError) as error:
                if key:
                    files, why = f"{certificate}, {key}", "are not a PEM certificate and its key"
                else:
                    files, why = certificate, "contains no private key; specify the key file too"
                raise _bad(files, error, why) from None
        return context

    def proof(self) -> dict[str, str]:
        """Return the Authorization header, if there is a token. Raises BadCredentials."""
        token = self._token
        if self._token_file:
            try:
                token = Path(self._token_file).read_text(encoding="ascii").strip()
            except (OSError, ValueError) as error:
                raise _bad(self._token_file, error, "is not a valid token") from None
        elif not token:
            return {}
        if not (token and token.isascii() and token.isprintable() and " " not in token):
            raise BadCredentials(f"{self._token_file or 'the token'}: is not a valid token")
        return {"Authorization": f"Bearer {token}"}

    def why_not(self, error: ssl.SSLError, endpoint: str) -> str:
        """Return a one-line explanation of a failed TLS handshake."""
        plain = endpoint.removeprefix("https://")
        if isinstance(error, ssl.SSLCertVerificationError):
            return f"{endpoint}: {self._why_not_trusted(error, plain)}"
        if speaks_no_tls(error):
            return f"{endpoint} does not use TLS; connect to http://{plain} instead"
        return f"{endpoint}: TLS handshake failed: {error.reason or error}"

    def _why_not_trusted(self, error: ssl.SSLCertVerificationError, plain: str) -> str:
        if error.verify_code in _OTHER_NAME:
            host = split_address(plain)[0]
            return f"its certificate is not valid for {host}; use a host name that it lists"
        if error.verify_code in _HAS_ENDED:
            return "its certificate has expired; see 'secure renew', and check this machine's clock"
        if error.verify_code not in _UNKNOWN_AUTHORITY:
            return f"its certificate was rejected: {error.verify_message}"
        if self._authority:
            cure = f"; {_OTHER_AUTHORITY}" if self._is_remembered else ""
            return f"its certificate is not signed by the CA in {self._authority}{cure}"
        return "its certificate is signed by an unknown CA; set --ca or ANCHOR_CA"


def find_credentials(
    endpoints: tuple[str, ...], given: Mapping[str, StrPath | None]
) -> tuple[tuple[str, ...], Credentials | None]:
    """Return the endpoints, with a scheme where it is known, and the credentials.

    The credentials are None if the client does not use TLS.
    """
    told = {name: os.fspath(value) for name, value in given.items() if value}
    if told.keys() >= _TOKENS:
        raise ValueError("pass either token or token_file, not both")
    for name, variable in VARIABLES.items():
        value = os.environ.get(variable)
        if value and name not in told and not (name in _TOKENS and _TOKENS & told.keys()):
            told[name] = value
    folder = default_directory.find_default_directory(os.environ)
    if not (told or folder or any(each.startswith("https://") for each in endpoints)):
        return tuple(each.removeprefix("http://") for each in endpoints), None
    credentials = Credentials(told, folder)
    return tuple(dict.fromkeys(map(credentials.resolve, endpoints))), credentials


async def open_connection(
    endpoint: str,
    credentials: Credentials | None,
    opened: Callable[[ssl.SSLContext | None], Awaitable[S]],
) -> tuple[S, dict[str, str]]:
    """Open a socket, with TLS if the endpoint uses it; return it and the auth headers.

    Raises NotSent or BadCredentials.
    """
    with connecting(endpoint):
        if credentials is None or endpoint.startswith("http://"):
            return await opened(None), {}
        context, proof = credentials.context(), credentials.proof()
        try:
            return await opened(context), proof
        except ssl.SSLError as error:
            if endpoint.startswith("https://") or not speaks_no_tls(error):
                raise NotSent(credentials.why_not(error, endpoint)) from None
        return await opened(None), {}


def speaks_no_tls(error: OSError) -> bool:
    """Return whether the handshake failed because the server does not use TLS."""
    return isinstance(error, ssl.SSLError) and error.reason in _SPEAKS_NO_TLS


def _are_alike(one: StrPath, other: StrPath) -> bool:
    try:
        return Path(one).read_bytes() == Path(other).read_bytes()
    except OSError:
        return False


def _is_here(endpoint: str) -> bool:
    host = split_address(endpoint)[0]
    try:
        return host == "localhost" or ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


def _bad(files: str, error: Exception, otherwise: str) -> BadCredentials:
    is_of_system = isinstance(error, OSError) and not isinstance(error, ssl.SSLError)
    return BadCredentials(f"{files}: {_why(error) if is_of_system else otherwise}")


def _why(error: Exception) -> str:
    text = getattr(error, "strerror", None) or str(error)
    return f"cannot read the file: {text[:1].lower()}{text[1:]}"
