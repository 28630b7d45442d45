"""How a client proves who it is, and how it knows a node.

What it is told counts; else what the environment says (``ANCHOR_CA``, ``ANCHOR_CERT``,
``ANCHOR_KEY``, ``ANCHOR_TOKEN_FILE``, ``ANCHOR_TOKEN``); else what ``secure new`` has made last for
this user. Whether a connection is encrypted stands in the endpoint:

- ``https://host:port`` is, ``http://host:port`` is not.
- ``host:port`` is, if the client was told anything of the above. If that was merely found, a port
  of this machine itself may speak either: whoever tries out a cluster here need not care.

A token goes over encrypted connections alone. One that was found goes to nodes that the authority
beside it vouches for, and never along with somebody else's authority.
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
_OTHER_AUTHORITY = "if it is from another secure new, name that one's: --ca and --token-file"
_HAS_ENDED, _UNKNOWN_AUTHORITY, _OTHER_NAME = {10}, {18, 19, 20, 21}, {62, 64}  # X509_V_ERR_…


class Credentials:
    """Files are read when they are needed, and again when they have changed."""

    def __init__(self, told: Mapping[str, str], folder: Path | None = None) -> None:
        """``told`` is by the names in VARIABLES; what it lacks may be in the ``folder``."""
        self._authority = told.get("ca", "")
        self._pair = told.get("cert", ""), told.get("key", "")
        self._token_file = told.get("token_file", "")
        self._token = told.get("token", "")
        self.is_found = not told
        self._is_remembered = False  # whether nobody has named the authority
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
        """Say of an endpoint without a scheme whether it is encrypted, if that is settled."""
        if "://" in endpoint or (self.is_found and _is_here(endpoint)):
            return endpoint
        return f"https://{endpoint}"

    def context(self) -> ssl.SSLContext:
        """Give what connections are encrypted with; raises BadCredentials."""
        try:
            times = [os.stat(file).st_mtime_ns for file in self._files]  # noqa: PTH116 - each time
        except OSError as error:
            raise BadCredentials(f"{error.filename}: {_why(error)}") from None
        if self._made is None or self._made[0] != times:
            self._made = times, self._make()
        return self._made[1]

    def _make(self) -> ssl.SSLContext:
        try:
            context = ssl.create_default_context(cafile=self._authority or None)
        except (ssl.SSLError, OSError) as error:
            raise _bad(self._authority, error, "is no certificate in PEM") from None
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        # Debian 12's Python sets this, and a truncated response would look complete.
        context.options &= ~getattr(ssl, "OP_IGNORE_UNEXPECTED_EOF", 0)
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # as nodes do, and curl
        context.set_alpn_protocols(["http/1.1"])
        certificate, key = self._pair
        if certificate:
            try:
                context.load_cert_chain(certificate, key or None, password=lambda: b"")
            except (ssl.SSLError, OSError) as error:
                if key:
                    files, why = f"{certificate}, {key}", "are no certificate and its key in PEM"
                else:
                    files, why = certificate, "has no key beside the certificate; name its file too"
                raise _bad(files, error, why) from None
        return context

    def proof(self) -> dict[str, str]:
        """Give the header fields that say who asks; raises BadCredentials."""
        token = self._token
        if self._token_file:
            try:
                token = Path(self._token_file).read_text(encoding="ascii").strip()
            except (OSError, ValueError) as error:
                raise _bad(self._token_file, error, "holds no token") from None
        elif not token:
            return {}
        if not (token and token.isascii() and token.isprintable() and " " not in token):
            raise BadCredentials(f"{self._token_file or 'the token'}: holds no token")
        return {"Authorization": f"Bearer {token}"}

    def why_not(self, error: ssl.SSLError, endpoint: str) -> str:
        """Say in one line why no encrypted connection could be had."""
        plain = endpoint.removeprefix("https://")
        if isinstance(error, ssl.SSLCertVerificationError):
            return f"{endpoint}: {self._why_not_trusted(error, plain)}"
        if speaks_no_tls(error):
            return f"{endpoint} does not speak TLS; http://{plain} does without"
        return f"{endpoint}: no encrypted connection: {error.reason or error}"

    def _why_not_trusted(self, error: ssl.SSLCertVerificationError, plain: str) -> str:
        if error.verify_code in _OTHER_NAME:
            return f"its certificate is not for {split_address(plain)[0]}; call it as that says"
        if error.verify_code in _HAS_ENDED:
            return "its certificate has ended; see secure renew, and this machine's clock"
        if error.verify_code not in _UNKNOWN_AUTHORITY:
            return f"its certificate is refused: {error.verify_message}"
        if self._authority:
            cure = f"; {_OTHER_AUTHORITY}" if self._is_remembered else ""
            return f"its certificate is not from the authority in {self._authority}{cure}"
        return "its certificate is from an unknown authority; name its file: --ca, or ANCHOR_CA"


def find_credentials(
    endpoints: tuple[str, ...], given: Mapping[str, StrPath | None]
) -> tuple[tuple[str, ...], Credentials | None]:
    """Find what a client needs to talk to these endpoints; None if it encrypts nothing.

    Gives the endpoints too, with a scheme where that is settled now.
    """
    told = {name: os.fspath(value) for name, value in given.items() if value}
    if told.keys() >= _TOKENS:
        raise ValueError("a client takes either a token or the file of one")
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
    """Open a socket, encrypted if the endpoint is; and give what to say on it of who asks.

    Raises NotSent, BadCredentials.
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
    """Whether the other side answered as if it had not been asked to encrypt."""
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
    return f"cannot be read: {text[:1].lower()}{text[1:]}"
