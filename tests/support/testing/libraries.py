"""The libraries of ``.build/patching.txt``.

They are kept apart, because pytest would load their plugins into every other test.
"""

import hashlib
import subprocess
import sys
from pathlib import Path

from build_zipapp import LOCKS, pip_command
from tests.support.programs.debian import CACHE, locked


def patching_libraries():
    """Install the libraries once, and return their directory."""
    lock = LOCKS / "patching.txt"
    digest = hashlib.sha256(lock.read_bytes() + sys.version.encode()).hexdigest()[:12]
    directory = CACHE.parent / f"patching-{digest}"
    with locked(CACHE):
        if not (directory / "finished").exists():
            command = pip_command(Path(sys.executable), "install", lock)
            options = "--quiet", "--upgrade", "--no-compile"  # most modules are never imported
            subprocess.run([*command, *options, "--target", directory], check=True)
            (directory / "finished").touch()
    return directory
