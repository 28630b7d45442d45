"""Resolves and downloads packages of conda-forge. cpython.py runs it with ``conda.txt`` installed.

``conda_forge.py solve FILE SUBDIR SPEC…``     appends a hash and a name for each package to FILE
``conda_forge.py download DIRECTORY PIN…``     extracts each package to ``DIRECTORY/SHA256``

A pin is a line of ``cpython.sha256``. This file must work in Python 3.10 and later.
"""

import asyncio
import hashlib
import os
import sys
from pathlib import Path

import rattler
from rattler.networking import RetryMiddleware
from rattler.package_streaming import download_bytes, extract

CHANNEL = os.environ.get("CONDA_FORGE_URL") or "conda-forge"
ADVICE = "check the network, or set CONDA_FORGE_URL to a mirror of conda-forge"
OLDEST_HOST = {"__glibc": "2.28", "__linux": "4.18", "__unix": "0"}
TIMEOUT_SECONDS = 600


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


def download(directory: str, *pins: str) -> None:
    """Download packages, and extract each only after verifying its hash."""
    client = rattler.Client([RetryMiddleware(3)], timeout=TIMEOUT_SECONDS)
    for expected, name in map(str.split, pins):
        try:
            content = asyncio.run(download_bytes(client, rattler.Channel(CHANNEL).base_url + name))
        except Exception as error:
            raise OSError(f"cannot download {name}: {error}; {ADVICE}") from error
        actual = hashlib.sha256(content).hexdigest()
        if actual != expected:
            raise OSError(f"{name} has the SHA-256 {actual}, not the pinned {expected}; {ADVICE}")
        archive = Path(directory, Path(name).name)
        archive.write_bytes(content)
        extract(archive, Path(directory, expected))


def main(action: str, *arguments: str) -> int:
    """Run an action. A failure prints one line and returns 1."""
    try:
        if action == "solve":
            solve(*arguments)
        else:
            download(*arguments)
    except Exception as error:  # noqa: BLE001 - rattler's errors have no common base class
        print(*str(error).split(), flush=True)
        return 1
    return 0


if __name__ == "__main__":
    os._exit(main(*sys.argv[1:]))  # rattler's threads can crash an interpreter that is finalizing
