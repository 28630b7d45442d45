"""Health checks, and the thresholds that turn their results into a state."""

from __future__ import annotations

import base64
import contextlib
import http.client
import os
import re
import select
import shutil
import ssl
from dataclasses import dataclass, field
from functools import cache, partial
from typing import TYPE_CHECKING
from urllib.parse import quote, unquote_to_bytes, urlsplit

from anchor.agent.runner.command import CommandError, describe_exit, require_shell
from anchor.agent.runner.run import Run
from anchor.client.clock import clock
from anchor.client.http.credentials import Credentials, is_not_tls
from anchor.client.sync_io import Connection, open_socket, run_sync

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.agent.runner.command import Command

INTERVAL_SECONDS, TIMEOUT_SECONDS, RISE, FALL = 2.0, 2.0, 2, 3

_MAX_BODY_BYTES = 64 * 1024  # Closing without reading would fill the service's log with resets.
_MAX_OUTPUT_BYTES = 300
_KILL_SECONDS = 1.0
_URL = re.compile(r"https?://", re.IGNORECASE)
_ALMOST_A_URL = re.compile(r"(?i)https?(:|//|$)|tcp(:|\s|$)|[\w+.-]*:/|[\w.:\[\]-]*:[0-9]+(/|$)")
_SHELL_ERRORS = {126: " (not executable)", 127: " (command not found)"}


class CheckError(Exception):
    """A failed check. Its text goes to the history, so it quotes neither the check nor output."""

    def __init__(self, reason: str, output: bytes = b"") -> None:
        super().__init__(reason)
        self.output = " ".join(output.decode(errors="replace").split())
        """The end of a command's output, for standard error only."""


def parse_check(text: str, *, has_address: bool = True) -> str:
    """Validate the value of ``--check``. A mistyped URL must not become a command."""
    text = text.strip()
    if _URL.match(text):
        with contextlib.suppress(ValueError):
            url = urlsplit(text)
            if (url.hostname or "").encode("idna") and url.port != 0 and not re.search(r"\s", text):
                return text
        raise ValueError("is not a valid URL, such as http://10.0.0.7:8080/health")
    if re.fullmatch(r"/[\w./?=-]*", text) and not shutil.which(text):
        raise ValueError(f"is no executable file; for HTTP, write http://HOST:PORT{text:.80}")
    if has_address and text == "tcp":
        return text
    if not text or _ALMOST_A_URL.match(text):
        tcp = " the word tcp (which connects to ADDRESS)," if has_address else ""
        raise ValueError(f"must be an http:// or https:// URL,{tcp} or a shell command")
    require_shell()
    return text


def check_of(
    text: str, command: Command, address: tuple[str, int] | None = None
) -> Callable[[float], None]:
    """Return a check, which takes a time limit in seconds and raises CheckError.

    ``tcp`` connects to ``address``, and a shell command gets the variables of ``command``.
    """
    if address and text == "tcp":
        return partial(_attempt, "the TCP check", partial(_connect, *address))
    if _URL.match(text):
        return partial(_attempt, "the HTTP check", partial(_get, text))
    return partial(_attempt, "the check command", _Command(command.shell(text)).run)


def _attempt(subject: str, check: Callable[[float], None], seconds: float) -> None:
    try:
        return check(clock() + seconds)
    except CheckError:
        raise
    except TimeoutError:
        reason = f"took more than {seconds:g} s"
    except ssl.SSLCertVerificationError as error:
        _trust.cache_clear()  # The file of CAs may have been replaced with the certificate.
        reason = f"rejected the certificate: {error.verify_message} (SSL_CERT_FILE names the CAs)"
    except OSError as error:
        reason = f"failed: {error.strerror or 'the connection was closed'}"
        reason = "reached a port without TLS" if is_not_tls(error) else reason
    except CommandError as error:
        reason = f"failed: {error.reason}"
    except http.client.HTTPException:
        reason = "got no valid HTTP response"
    except Exception as error:  # noqa: BLE001 - later checks must run, as after a lack of threads
        reason = f"could not run: {type(error).__name__}"
    raise CheckError(f"{subject} {reason}")


def _connect(host: str, port: int, deadline: float) -> None:
    run_sync(open_socket(host, port, deadline)).close()


@cache
def _trust() -> ssl.SSLContext:
    """Return a context with the system's CAs, and none of anchor's credentials."""
    return Credentials({}).context()


def _get(text: str, deadline: float) -> None:
    """Send a GET on a new connection, without a proxy."""
    url = urlsplit(text)
    host, is_secure = url.hostname or "", url.scheme == "https"
    target = os.fsencode((url.path or "/") + (f"?{url.query}" if url.query else ""))
    head = [
        b"GET %b HTTP/1.1" % quote(target, safe="!$%&'()*+,/:;=?@[]").encode(),
        b"Host: " + url.netloc.rpartition("@")[2].encode("idna"),
        b"User-Agent: anchor-check\r\nAccept: */*\r\nConnection: close",
    ]
    if url.username is not None:
        user = unquote_to_bytes(os.fsencode(f"{url.username}:{url.password or ''}"))
        head.append(b"Authorization: Basic " + base64.b64encode(user))
    sock = run_sync(open_socket(host, url.port or (443 if is_secure else 80), deadline))
    with contextlib.closing(Connection(host, sock, {})) as connection:
        if is_secure:
            sock.start_tls(_trust(), host)
        sock.sendall(b"\r\n".join((*head, b"", b"")))
        response = connection.getresponse()
        with contextlib.suppress(ssl.SSLError):  # many servers send no close_notify
            response.read(_MAX_BODY_BYTES)
    if response.status // 100 != 2:
        hint = ", and follows no redirect" if response.status // 100 == 3 else ""
        raise CheckError(f"the HTTP check got status {response.status}{hint}")


class _Command:
    """A shell command. All its processes are killed when it exits, and at the deadline."""

    def __init__(self, command: Command) -> None:
        self._command = command._replace(grace_seconds=0)
        self._last: Run | None = None

    def run(self, deadline: float) -> None:
        self._await_last(deadline)
        output = b""
        read_end, write_end = os.pipe()
        with os.fdopen(read_end, "rb", buffering=0) as pipe:
            with os.fdopen(write_end, "wb", buffering=0):
                self._last = run = Run(self._command, output=write_end, deadline=deadline)
            while clock() < deadline and select.select([pipe], [], [], _until(deadline))[0]:
                if not (chunk := pipe.read(65536)):
                    break
                output = (output + chunk)[-_MAX_OUTPUT_BYTES:]
        is_late = clock() >= deadline
        self._await_last(deadline + _KILL_SECONDS)
        if run.exit_code and is_late:
            raise TimeoutError
        if code := run.exit_code:
            how = describe_exit(code) + _SHELL_ERRORS.get(code, "")
            raise CheckError(f"the check command {how}", output)

    def _await_last(self, deadline: float) -> None:
        """Raise TimeoutError while a process hangs in the kernel, so that no others join it."""
        if self._last is not None and not self._last.wait(_until(deadline)):
            raise TimeoutError


def _until(deadline: float) -> float:
    return max(0.0, deadline - clock())


@dataclass(slots=True)
class Health:
    """Changes after ``rise`` successes or ``fall`` failures in a row.

    Until the first success, each result counts at once: a service that starts does not flap.
    """

    rise: int
    fall: int
    interval_seconds: float = INTERVAL_SECONDS
    timeout_seconds: float = TIMEOUT_SECONDS
    is_healthy: bool = field(default=False, init=False)
    has_passed: bool = field(default=False, init=False)
    _contrary_results: int = field(default=0, init=False)

    def record(self, *, is_success: bool) -> None:
        """Count the result of a check."""
        self._contrary_results = 0 if is_success == self.is_healthy else self._contrary_results + 1
        threshold = (self.rise if self.has_passed else 1) if is_success else self.fall
        if self._contrary_results >= threshold:
            self.is_healthy, self._contrary_results = is_success, 0
        self.has_passed |= is_success
