"""The client's TLS settings and authentication credentials.

Arguments override the environment (``ANCHOR_CA``, ``ANCHOR_CERT``, ``ANCHOR_KEY``,
and the first of ``ANCHOR_TOKEN``, ``ANCHOR_TOKEN_FILE`` and ``ANCHOR_TOKEN_COMMAND``), which
overrides the default directory: the one that this user last created with ``secure new``. The
endpoint decides whether TLS is used:

- ``https://host:port`` uses TLS, and ``http://host:port`` does not.
- ``host:port`` uses TLS if the client has any of these settings. If they come only from the default
  directory, a loopback endpoint may fall back to plaintext, so that local test clusters need no
  configuration.

A token is sent only over TLS, unless a node without ``--secure`` has issued it. Such a token does
not by itself select TLS. The default directory's token is used only with that directory's CA.
"""

from __future__ import annotations

import ipaddress
import os
import ssl
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.client.errors import BadCredentials, TokenCommandNotRunnable
from anchor.client.http.connections import READINESS, NotSent, connecting, exchange_error, io_errors
from anchor.client.http.endpoints import host_and_port
from anchor.client.http.token_command import shared_command
from anchor.client.http.token_file import TokenFile, check_token, describe_read_failure
from anchor.conventions.files import check_for_openssl, read_bytes
from anchor.conventions.tls import client_context
from anchor.security import names
from anchor.security.names import ADMIN_TOKEN_FILE, CA_FILE
from anchor.security.tokens import PLAINTEXT_PREFIX

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from anchor.client.http.connections import Connection
    from anchor.client.http.token_file import ConnectionToken

type StrPath = str | os.PathLike[str]
type Authorization = tuple[dict[str, str], ConnectionToken | None]
"""The Authorization header, if any, and its token if that comes from a file or a command."""

VARIABLES = {
    "ca": "ANCHOR_CA",
    "cert": "ANCHOR_CERT",
    "key": "ANCHOR_KEY",
    "token": "ANCHOR_TOKEN",
    "token_file": "ANCHOR_TOKEN_FILE",
    "token_command": "ANCHOR_TOKEN_COMMAND",
}
_TOKEN_SETTINGS = {"token", "token_file", "token_command"}

_NOT_TLS_REASONS = {
    "HTTP_REQUEST", "PACKET_LENGTH_TOO_LONG", "RECORD_LAYER_FAILURE", "UNKNOWN_PROTOCOL",
    "UNSUPPORTED_PROTOCOL", "WRONG_VERSION_NUMBER",
}  # fmt: skip
_OTHER_CA_HINT = "if it comes from another 'secure new', pass that --ca and --token-file"
_EXPIRED, _UNKNOWN_CA, _HOST_MISMATCH = {10}, {18, 19, 20, 21}, {62, 64}  # X509_V_ERR_…
_NO_ISSUER = {20, 21}  # the chain ends before a root
_NO_INTERMEDIATE = "the node's certificate file lacks an intermediate certificate"


class Credentials:
    """TLS settings and a token. Files are read again when they change.

    While a file is being replaced, its last usable content applies.
    """

    def __init__(
        self, settings: Mapping[str, str], directory: Path | None = None, *, preload: bool = False
    ) -> None:
        """``settings`` uses the keys of VARIABLES; ``directory`` supplies the defaults.

        For ``preload``, see :meth:`TokenFile.preload`.
        """
        self._ca_file = settings.get("ca", "")
        self._cert_and_key = settings.get("cert", ""), settings.get("key", "")
        token_path = settings.get("token_file", "")
        self._token = settings.get("token", "")
        self.uses_only_defaults = not settings
        self._is_default_ca = False  # the CA comes from the default directory
        if directory is not None:
            default_ca = directory / CA_FILE
            self._is_default_ca = not self._ca_file
            self._ca_file = self._ca_file or str(default_ca)
            uses_default_ca = settings.keys() <= {"ca"} and _same_content(self._ca_file, default_ca)
            if uses_default_ca and (directory / ADMIN_TOKEN_FILE).exists():
                token_path = str(directory / ADMIN_TOKEN_FILE)
        self._token_file = TokenFile(token_path) if token_path else None
        if preload and self._token_file:
            self._token_file.preload()
        command = settings.get("token_command")
        self.token_command = shared_command(command) if command else None
        self._files = tuple(filter(None, (self._ca_file, *self._cert_and_key)))
        has_only_token = directory is None and settings.keys() <= {"token", "token_file"}
        self._is_plaintext = has_only_token and bool(self.plaintext_authorization()[0])
        self._cached: tuple[object, ssl.SSLContext] | None = None

    def resolve(self, endpoint: str) -> str:
        """Add ``https://`` to a bare endpoint, unless it may fall back to plaintext."""
        if "://" in endpoint or (self.uses_only_defaults and _is_loopback(endpoint)):
            return endpoint
        return f"{'http' if self._is_plaintext else 'https'}://{endpoint}"

    def context(self) -> ssl.SSLContext:
        """Return the TLS context. Raises BadCredentials if its files were never usable."""
        try:
            return self._current_context()
        except BadCredentials:
            if self._cached is None:
                raise
            return self._cached[1]

    def _current_context(self) -> ssl.SSLContext:
        try:
            mtimes = [os.stat(file).st_mtime_ns for file in self._files]  # noqa: PTH116 - runs for every connection
            version = mtimes, ssl.SSLSocket  # gevent replaces the class, which breaks old contexts
            if self._cached is None or self._cached[0] != version:
                self._cached = version, self._create_context()
        except OSError as error:
            raise BadCredentials(f"{error.filename}: {describe_read_failure(error)}") from None
        return self._cached[1]

    def _create_context(self) -> ssl.SSLContext:
        for file in self._files:
            check_for_openssl(file)
        try:
            context = client_context(self._ca_file)
        except (ssl.SSLError, OSError) as error:
            raise _credentials_error(self._ca_file, error, "is not a PEM certificate") from None
        certificate, key = self._cert_and_key
        if certificate:
            try:
                context.load_cert_chain(certificate, key or None, password=lambda: b"")
            except (ssl.SSLError, OSError) as error:
                if key:
                    files, reason = f"{certificate}, {key}", "are not a PEM certificate and its key"
                else:
                    files, reason = certificate, "contains no private key; specify the key file too"
                raise _credentials_error(files, error, reason) from None
        return context

    def authorization(self) -> Authorization:
        """Return the authorization for a new connection. Raises BadCredentials."""
        if source := self._token_file or self.token_command:
            token = source.current()
            return {"Authorization": f"Bearer {token.text}"}, token
        if not self._token:
            return {}, None
        check_token(self._token, "the token")
        return {"Authorization": f"Bearer {self._token}"}, None

    def plaintext_authorization(self) -> Authorization:
        """Return the authorization if the token may be sent without TLS."""
        try:
            headers, token = self.authorization()
        except BadCredentials:
            return {}, None
        is_plaintext = headers.get("Authorization", "").startswith(f"Bearer {PLAINTEXT_PREFIX}")
        return (headers, token) if is_plaintext else ({}, None)

    def describe_tls_error(self, error: ssl.SSLError, endpoint: str) -> str:
        """Return a one-line explanation of a failed TLS handshake."""
        address = endpoint.removeprefix("https://")
        if isinstance(error, ssl.SSLCertVerificationError):
            return f"{endpoint}: {self._describe_verify_error(error, address)}"
        if is_not_tls(error):
            return f"{endpoint} does not use TLS; connect to http://{address} instead"
        return f"{endpoint}: TLS handshake failed: {error.reason or error}"

    def _describe_verify_error(self, error: ssl.SSLCertVerificationError, address: str) -> str:
        if error.verify_code in _HOST_MISMATCH:
            host = host_and_port(address)[0]
            hint = "use a name that it lists, or add this one with 'secure add'"
            return f"its certificate is not valid for {host}; {hint}"
        if error.verify_code in _EXPIRED:
            return "its certificate has expired; see 'secure renew', and check this machine's clock"
        if error.verify_code not in _UNKNOWN_CA:
            return f"its certificate was rejected: {error.verify_message}"
        gap = f", or {_NO_INTERMEDIATE}" if error.verify_code in _NO_ISSUER else ""
        if self._ca_file:
            hint = f"; {_OTHER_CA_HINT}" if self._is_default_ca else ""
            return f"its certificate is not signed by the CA in {self._ca_file}{gap}{hint}"
        return f"its certificate is signed by an unknown CA{gap}; set --ca or ANCHOR_CA"


def find_credentials(
    endpoints: tuple[str, ...], arguments: Mapping[str, StrPath | None]
) -> tuple[tuple[str, ...], Credentials | None]:
    """Return the endpoints, with a scheme where it is known, and the credentials.

    The credentials are None if the client does not use TLS.
    """
    settings = {name: os.fspath(value) for name, value in arguments.items() if value}
    if len(settings.keys() & _TOKEN_SETTINGS) > 1:
        raise ValueError("pass either token or token_file or token_command, not several")
    for name, variable in VARIABLES.items():
        is_set = name in settings or (name in _TOKEN_SETTINGS and _TOKEN_SETTINGS & settings.keys())
        if not is_set and (value := os.environ.get(variable)):
            settings[name] = value
    directory = names.find_default_directory(os.environ)
    if not (settings or directory or any(each.startswith("https://") for each in endpoints)):
        return tuple(each.removeprefix("http://") for each in endpoints), None
    credentials = Credentials(settings, directory, preload=True)
    return tuple(dict.fromkeys(map(credentials.resolve, endpoints))), credentials


async def open_connection[S, C: Connection](
    endpoint: str,
    credentials: Credentials | None,
    open_transport: Callable[[ssl.SSLContext | None], Awaitable[S]],
    make_connection: Callable[[str, S, dict[str, str], ConnectionToken | None], C],
    deadline: float,
) -> C:
    """Open a connection, with TLS if the endpoint uses it. Raises NotSent or BadCredentials.

    A token command that cannot run is a denial, which keeps a program from its cache. So it is
    raised only if the endpoint is ready. During an outage, the right command would not help either.
    """
    try:
        return make_connection(endpoint, *await _open(endpoint, credentials, open_transport))
    except TokenCommandNotRunnable as error:
        opened = await _open(endpoint, credentials, open_transport, sends_token=False)
        if await _is_ready(endpoint, make_connection(endpoint, *opened), deadline):
            raise
        raise NotSent(f"{endpoint} is not ready, and {error}") from None


async def _is_ready(endpoint: str, connection: Connection, deadline: float) -> bool:
    """Return whether a node is ready, and close the connection. Raises NotSent."""
    try:
        await connection.write_request(READINESS, deadline)
        response, _ = await connection.read_response(READINESS)
    except io_errors() as error:
        failure = exchange_error(endpoint, error)
        raise NotSent(str(failure), certificate=failure.certificate) from None
    finally:
        connection.close()
    return response.status < 500  # A proxy may demand a token even for this route.


async def _open[S](
    endpoint: str,
    credentials: Credentials | None,
    open_transport: Callable[[ssl.SSLContext | None], Awaitable[S]],
    *,
    sends_token: bool = True,
) -> tuple[S, dict[str, str], ConnectionToken | None]:
    """Return a new socket and its ``Authorization``."""
    with connecting(endpoint):
        if credentials is None or endpoint.startswith("http://"):
            headers, token = credentials.plaintext_authorization() if credentials else ({}, None)
            return await open_transport(None), headers, token
        socket_class, context = ssl.SSLSocket, credentials.context()
        headers, token = credentials.authorization() if sends_token else ({}, None)
        try:
            return await open_transport(context), headers, token
        except ssl.SSLError as error:
            if endpoint.startswith("https://") or not is_not_tls(error):
                reason = credentials.describe_tls_error(error, endpoint)
                raise NotSent(reason, certificate=_certificate_fault(error)) from None
        except Exception as error:
            if ssl.SSLSocket is socket_class:
                raise
            raise NotSent(f"{endpoint}: gevent patched ssl during the handshake") from error
        return await open_transport(None), {}, None


def _certificate_fault(error: ssl.SSLError) -> str:
    if not isinstance(error, ssl.SSLCertVerificationError):
        return ""
    return "expired" if error.verify_code in _EXPIRED else "rejected"


def is_not_tls(error: OSError) -> bool:
    """Return whether the handshake failed because the server does not use TLS."""
    return isinstance(error, ssl.SSLError) and error.reason in _NOT_TLS_REASONS


def _same_content(one: StrPath, other: StrPath) -> bool:
    try:
        return Path(one).is_file() and read_bytes(one) == read_bytes(other)  # A pipe is read once.
    except OSError:
        return False


def _is_loopback(endpoint: str) -> bool:
    host = host_and_port(endpoint)[0]
    try:
        return host == "localhost" or ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


def _credentials_error(files: str, error: Exception, fallback_reason: str) -> BadCredentials:
    is_os_error = isinstance(error, OSError) and not isinstance(error, ssl.SSLError)
    return BadCredentials(
        f"{files}: {describe_read_failure(error) if is_os_error else fallback_reason}"
    )
