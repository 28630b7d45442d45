"""Encrypts and decrypts streams in the age format (https://age-encryption.org/v1), with pyrage.

pyrage copies from one file to another in a single call. That call runs in a thread which takes
turns with the caller: it requests input and delivers output through a queue. The caller's iterable
is thus consumed in the caller's thread, and only a few chunks are in memory.
"""

from __future__ import annotations

import queue
import re
import threading
from hashlib import sha256
from io import BytesIO
from itertools import chain
from typing import TYPE_CHECKING

from anchor.storage.errors import StorageError

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
    from pathlib import Path

SUFFIX = ".age"
MAGIC = b"age-encryption.org/"

_MAX_HEADER_BYTES = 1 << 20
_HEADER = re.compile(
    rb"age-encryption\.org/v1\n"
    rb"(?:->(?: [!-~]+)+\n(?:[A-Za-z0-9+/]{64}\n)*[A-Za-z0-9+/]{0,63}\n)+"
    rb"--- [A-Za-z0-9+/]{43}\n"
)
_NONCE_BYTES, _CHUNK_BYTES, _TAG_BYTES = 16, 64 << 10, 16
_HOLE = bytes(16)  # what a crash leaves of unwritten blocks; ciphertext is random


class DecryptionError(StorageError):
    """The data cannot be decrypted. The message is one line, and does not name the data."""


class WrongKeyError(DecryptionError):
    """The data is encrypted, and no identity was given or none matches."""


def load_identities(path: Path) -> tuple[object, ...]:
    """Read the private keys from a file that ``age-keygen`` wrote. Raises DecryptionError."""
    from anchor.client.encryption import read_identities  # noqa: PLC0415 - no node needs it

    try:
        return tuple(identity for _, identity in read_identities(path))
    except ValueError as error:
        raise DecryptionError(f"--identity {path}: {error}") from None


def fingerprint(recipients: Iterable[str]) -> str:
    """Return a short name for a set of public keys, or "" if it is empty."""
    keys = " ".join(sorted(set(recipients)))
    return keys and sha256(keys.encode()).hexdigest()[:16]


def encrypt(chunks: Iterable[bytes], recipients: Sequence[str]) -> Generator[bytes]:
    """Yield the data encrypted to these public keys, or unchanged if there are none."""
    if not recipients:
        yield from chunks
        return
    import pyrage  # noqa: PLC0415 - loaded only when it is used

    keys = [pyrage.x25519.Recipient.from_str(recipient) for recipient in recipients]
    pipe = _Pipe()
    yield from pipe.run(lambda: pyrage.encrypt_io(pipe, pipe, keys), iter(chunks))
    if pipe.error is not None:
        raise StorageError(f"cannot encrypt: {pipe.error}")


def decrypt(chunks: Iterable[bytes], identities: Sequence[object]) -> Generator[bytes]:
    """Yield the data decrypted, or unchanged if it is not encrypted. Raises DecryptionError.

    Each chunk is authenticated before it is yielded, but truncation shows only at the end.
    """
    rest, start = iter(chunks), b""
    while len(start) < len(MAGIC) and (chunk := next(rest, None)) is not None:
        start += chunk
    if not start.startswith(MAGIC):
        yield from filter(None, chain([start], rest))
        return
    if not identities:
        raise WrongKeyError("it is encrypted; pass the private key with --identity FILE")
    import pyrage  # noqa: PLC0415 - loaded only when it is used

    pipe = _Pipe()
    yield from pipe.run(
        lambda: pyrage.decrypt_io(pipe, pipe, list(identities)), chain([start], rest)
    )
    if pipe.error is not None:
        if "No matching keys" in pipe.error:
            raise WrongKeyError("it was encrypted for another key than the one in --identity")
        raise DecryptionError("decryption failed: it is truncated or was altered")


def check_format(chunks: Iterable[bytes], min_content_bytes: int) -> None:
    """Read all the data. Raise DecryptionError if it is evident that no key decrypts it.

    Only the key shows an altered byte, or a cut that leaves a valid length.
    """
    start, previous, size_bytes, has_hole = b"", b"", 0, False
    for chunk in chunks:
        start += chunk[: _MAX_HEADER_BYTES - len(start)]
        size_bytes += len(chunk)
        previous = previous[-len(_HOLE) :] + chunk
        has_hole = has_hole or _HOLE in previous
    if not size_bytes:
        raise DecryptionError("it is empty")
    if (header := _HEADER.match(start)) is None:
        raise DecryptionError("it has no valid age header, so it was altered or truncated")
    whole, rest_bytes = divmod(size_bytes - header.end() - _NONCE_BYTES, _CHUNK_BYTES + _TAG_BYTES)
    content_bytes = whole * _CHUNK_BYTES + max(0, rest_bytes - _TAG_BYTES)
    if 0 < rest_bytes <= _TAG_BYTES or whole < 0 or content_bytes < min_content_bytes:
        raise DecryptionError("it is truncated")
    if has_hole:
        raise DecryptionError("a part of it was replaced with zeros")


class _Pipe:
    """The file that pyrage reads and writes. ``error`` is the message of its failure."""

    def __init__(self) -> None:
        self.error: str | None = None
        # None cancels the copy, and follows the last request.
        self._input: queue.SimpleQueue[bytes | None] = queue.SimpleQueue()
        self._requests: queue.SimpleQueue[list[bytes] | None] = queue.SimpleQueue()
        self._unread = BytesIO()
        self._written: list[bytes] = []

    def run(self, copy: Callable[[], object], chunks: Iterator[bytes]) -> Iterator[bytes]:
        """Run ``copy`` in a thread, feed it the chunks and yield its output."""
        chunks = filter(None, chunks)
        thread = threading.Thread(target=self._copy, args=(copy,), daemon=True)
        thread.start()
        try:
            while (output := self._requests.get()) is not None:
                if output:
                    yield b"".join(output)
                self._input.put(next(chunks, b""))
        finally:
            self._input.put(None)
            thread.join()
        if self._written and self.error is None:
            yield b"".join(self._written)

    def read(self, size: int) -> bytes:
        if data := self._unread.read(size):
            return data
        output, self._written = self._written, []
        self._requests.put(output)
        if (chunk := self._input.get()) is None:
            self._input.put(None)  # for any further read
            raise EOFError
        self._unread = BytesIO(chunk)
        return self._unread.read(size)

    def write(self, data: bytes) -> int:
        self._written.append(data)
        return len(data)

    def flush(self) -> None:
        """Do nothing, because output is delivered with the next request for input."""

    def _copy(self, copy: Callable[[], object]) -> None:
        try:
            copy()
        except BaseException as error:  # noqa: BLE001 - a panic in Rust is not an Exception
            self.error = str(error)
        finally:
            self._requests.put(None)
