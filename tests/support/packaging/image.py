"""Builds the image of ``examples/docker`` without Docker, and measures it.

``image_of(FILE)`` executes the Dockerfile on a root built from Debian packages and laid out like
``python:…-slim``. :mod:`tests.support.packaging.containers` runs the result. Both need root and a
Debian-based system.

``python -m tests.support.packaging.image [FILE]`` prints the image's size and start-up time. FILE
is a standalone file.
"""

from __future__ import annotations

import hashlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from dataclasses import asdict, replace
from pathlib import Path
from urllib.request import urlopen

from build_zipapp import cpython
from tests.support.packaging import dockerfile
from tests.support.packaging.containers import RunningContainer
from tests.support.packaging.dockerfile import Image
from tests.support.ports import free_ports
from tests.support.programs import debian
from tests.support.waiting import eventually

ROOT = Path(__file__).resolve().parents[3]
CONTEXT = ROOT / "examples/docker"
CACHE = ROOT / ".cache/images"
CACHE_SECONDS = 24 * 3600
BUILT = {".pyz", ".tar"}  # what build_zipapp.py puts into the context
STARTS = 5

SUITE = "bookworm"
# The packages of python:…-slim that the Dockerfile needs besides Python.
PACKAGES = (
    "ca-certificates,dash,coreutils,findutils,grep,gzip,libc-bin,libstdc++6,ncurses-base,sed,tar,"
    "tzdata,util-linux"
)


def image_of(file: Path) -> Image:
    """Return the image for a standalone ``anchor.pyz``, building it unless it is cached.

    Raises :exc:`tests.support.programs.debian.NotFoundError` if it cannot be built on this machine.
    """
    sources = [path for path in CONTEXT.iterdir() if path.is_file() and path.suffix not in BUILT]
    inputs = [file, *sorted(sources), Path(__file__), Path(dockerfile.__file__)]
    digests = [hashlib.sha256(path.read_bytes()).digest() for path in inputs]
    directory = CACHE / hashlib.sha256(b"".join(digests)).hexdigest()[:12]
    with debian.locked(CACHE):
        evict_old_images()
        if not (directory / "image.json").exists():
            shutil.rmtree(directory, ignore_errors=True)
            directory.mkdir()
            with tempfile.TemporaryDirectory() as context:
                shutil.copytree(CONTEXT, context, dirs_exist_ok=True)
                shutil.copy(file, Path(context, "anchor.pyz"))  # as build_zipapp.py does
                image = make(Path(context), directory / "root")
            (directory / "image.json").write_text(json.dumps(asdict(image), default=str))
        os.utime(directory)
    made = json.loads((directory / "image.json").read_text())
    return Image(**{**made, "root": directory / "root"})


def make(context: Path, root: Path, *, is_online: bool = False) -> Image:
    """Build a context like ``docker build``."""
    bases = {f"python:{cpython.VERSION}-slim": python_slim()}
    CACHE.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(dir=CACHE) as work_directory:
        image = dockerfile.build_image(context, bases, Path(work_directory), is_online=is_online)
        return replace(image, root=Path(shutil.move(image.root, root)))


def evict_old_images() -> None:
    """Delete cached images that were unused for a day. Each takes 100 MB."""
    for image in CACHE.glob("*/image.json"):
        if time.time() - image.parent.stat().st_mtime > CACHE_SECONDS:
            shutil.rmtree(image.parent)


def python_slim() -> Path:
    """Return a root with the relevant parts of ``python:3.N-slim``, at the same paths."""
    if os.geteuid() != 0:
        raise debian.NotFoundError("only root can make the root of an image")
    digest = hashlib.sha256(PACKAGES.encode() + cpython.LOCK.read_bytes()).hexdigest()
    root = debian.CACHE / SUITE / f"python-slim-{digest[:8]}"
    with debian.locked(debian.CACHE):
        if not root.exists():
            partial_root = root.with_suffix(".half")
            shutil.rmtree(partial_root, ignore_errors=True)
            debian.bootstrap(SUITE, partial_root, "--variant=extract", f"--include={PACKAGES}")
            add_python(partial_root)
            bundle_ca_certificates(partial_root)
            partial_root.rename(root)
    return root


def bundle_ca_certificates(root: Path) -> None:
    """Do what the package's installation script does, which an extraction does not run."""
    files = sorted(root.glob("usr/share/ca-certificates/mozilla/*.crt"))
    (root / "etc/ssl/certs/ca-certificates.crt").write_bytes(b"".join(map(Path.read_bytes, files)))


def add_python(root: Path) -> None:
    """Copy the pinned CPython to /usr/local, where the official images have theirs."""
    prefix = cpython.interpreter().parents[1]
    shutil.copytree(prefix, root / "usr/local", symlinks=True, dirs_exist_ok=True)


# Measurements.


def size_bytes(image: Image) -> int:
    """Return the uncompressed size of all files, as ``docker images`` counts it."""
    return sum(path.lstat().st_size for path in image.root.rglob("*") if path.is_file())


def startup_seconds(image: Image) -> float:
    """Start a container on loopback and return the time until its first response."""
    port, http_port = free_ports(2)
    environment = {
        "ANCHOR_HOST": "127.0.0.1",
        "ANCHOR_PORT": str(port),
        "ANCHOR_HTTP_PORT": str(http_port),
        "ANCHOR_LOG_LEVEL": "error",
    }
    started = time.monotonic()
    with RunningContainer(image, environment=environment):
        eventually("the node responds", lambda: responds(http_port), poll_seconds=0.002)
        return time.monotonic() - started


def responds(port: int) -> bool:
    """Return whether a node responds on this port."""
    try:
        with urlopen(f"http://127.0.0.1:{port}/livez", timeout=60) as response:
            return bool(response.status == 200)
    except OSError:
        return False


def main(arguments: list[str]) -> None:
    """Print the image's size and start-up time."""
    image = image_of(Path(arguments[0]) if arguments else ROOT / "anchor.pyz")
    packed = subprocess.run(
        ["tar", "--create", "--gzip", "--directory", image.root, "."],
        stdout=subprocess.PIPE,
        check=True,
    ).stdout
    print(f"size: {size_bytes(image) / 1e6:.0f} MB, compressed {len(packed) / 1e6:.0f} MB")
    durations = sorted(startup_seconds(image) for _ in range(STARTS))
    print(f"first response: {durations[STARTS // 2]:.2f} s after the start (median of {STARTS})")


if __name__ == "__main__":
    main(sys.argv[1:])
