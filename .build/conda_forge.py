"""Resolves and downloads packages of conda-forge. cpython.py runs it with ``conda.txt`` installed.

``solve FILE SUBDIR SPEC…``           appends a hash and a name for each package to FILE
``download DIRECTORY SECONDS PIN…``   extracts each package to ``DIRECTORY/SHA256``

A pin is a line of ``cpython.sha256``. This file must work in Python 3.10 and later.
"""

import asyncio
import hashlib
import io
import os
import sys
from pathlib import Path

import rattler
from rattler.networking import RetryMiddleware
from rattler.package_streaming import download_to_writer, extract

CHANNEL = os.environ.get("CONDA_FORGE_URL") or "conda-forge"
ADVICE = "check the network, or set CONDA_FORGE_URL to a mirror of conda-forge"
OLDEST_HOST = {"__glibc": "2.28", "__linux": "4.18", "__unix": "0"}
TIMEOUT_SECONDS = 600
DOWNLOAD_FAILED = 3  # the exit status that cpython.py expects for a DownloadError


class DownloadError(Exception):
    """The channel has not delivered a package."""


def solve(file: str, subdir: str, *specs: str) -> None:
    """Write the pins of the newest packages that satisfy ``specs`` on the oldest host."""
    build = rattler.BuildString("0")
    host = [
        rattler.GenericVirtualPackage(rattler.PackageName(name), rattler.Version(version), build)
        for name, version in OLDEST_HOST.items()
    ]
    solving = rattler.solve([CHANNEL], specs, platforms=[subdir, "noarch"], virtual_packages=host)
    with open(file, "a") as pins:
        pins.writelines(
            f"{record.sha256.hex()}  {record.subdir}/{record.file_name}\n"
            for record in asyncio.run(solving)
        )


def download(directory: str, response_seconds: str, *pins: str) -> None:
    """Download packages, and extract each only after verifying its hash.

    Only the first response has the given time, because a mirror that has been reached may still
    be slow to get a large package from its own source.
    """
    seconds: float | None = float(response_seconds)
    client = rattler.Client([RetryMiddleware(3)], timeout=TIMEOUT_SECONDS)
    for expected, name in map(str.split, pins):
        url = rattler.Channel(CHANNEL).base_url + name
        try:
            content = asyncio.run(receive(client, url, seconds))
        except Exception as error:
            raise DownloadError(f"cannot download {name}: {error}; {ADVICE}") from error
        seconds = None
        actual = hashlib.sha256(content).hexdigest()
        if actual != expected:
            raise OSError(f"{name} has the SHA-256 {actual}, not the pinned {expected}; {ADVICE}")
        archive = Path(directory, Path(name).name)
        archive.write_bytes(content)
        extract(archive, Path(directory, expected))


async def receive(client: rattler.Client, url: str, seconds: float | None) -> bytes:
    """Return the content at a URL. Raises TimeoutError if none has arrived after ``seconds``."""
    content = io.BytesIO()
    transfer = asyncio.ensure_future(download_to_writer(client, url, content))
    await asyncio.wait([transfer], timeout=seconds)
    if not transfer.done() and not content.tell():
        raise TimeoutError(f"no response within {seconds:g} s")
    await transfer
    return content.getvalue()


def main(action: str, *arguments: str) -> int:
    """Run an action. A failure prints one line and returns a status other than 0."""
    try:
        if action == "solve":
            solve(*arguments)
        else:
            download(*arguments)
    except Exception as error:  # noqa: BLE001 - rattler's errors have no common base class
        print(*str(error).split(), flush=True)
        return DOWNLOAD_FAILED if isinstance(error, DownloadError) else 1
    return 0


if __name__ == "__main__":
    os._exit(main(*sys.argv[1:]))  # rattler's threads can crash an interpreter that is finalizing
