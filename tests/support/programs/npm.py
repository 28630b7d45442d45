"""Fetches Node.js, and the packages that a script's lock file pins, once, below ``.cache``.

Update a lock file with ``npm i --package-lock-only --omit-lockfile-registry-resolved``.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
from pathlib import Path

from tests.support.programs import conda, debian, pypi


def command(script: Path) -> list[str | Path]:
    """Return the command that runs a script with the packages of the lock file beside it."""
    with_node = ["env", f"PATH={conda.require_package('nodejs=26')}:{os.environ['PATH']}"]
    digest = hashlib.sha256(script.with_name("package-lock.json").read_bytes()).hexdigest()
    directory = pypi.CACHE / f"npm-{digest[:12]}"
    with debian.locked(directory):
        if not (directory / "finished").exists():
            for file in script.parent.glob("package*.json"):
                shutil.copy(file, directory)
            install = ["npm", "ci", "--ignore-scripts", "--no-audit", "--no-update-notifier"]
            subprocess.run([*with_node, *install], cwd=directory, check=True)
            (directory / "finished").touch()
    return [*with_node, f"NODE_PATH={directory / 'node_modules'}", "node", script]
