"""The images of this checkout and of the last release, and the releases' charts.

An image has the settings of its Dockerfile, but mounts this machine's Python, so it needs no build.
``tests/packaging`` tests the built image.
"""

from __future__ import annotations

import compileall
import json
import os
import re
import shlex
import sys
import sysconfig
import venv
from pathlib import Path
from typing import NamedTuple

from tests.kubernetes.programs import run
from tests.kubernetes.rendering import ROOT
from tests.support.programs.debian import locked
from tests.support.released.versions import RELEASED, sources_of

LAST_RELEASE = RELEASED[-1]
OLD_IMAGE = {"tag": LAST_RELEASE.version}
"""The value ``image`` for the last release."""
_PROGRAM = "#!/python/bin/python3 -I\nfrom anchor.__main__ import main\nraise SystemExit(main())\n"


class Image(NamedTuple):
    """An image's root directory and settings."""

    root: Path
    mounts: list[tuple[str, str, bool]]
    entrypoint: list[str]
    command: list[str]
    environment: dict[str, str]
    user: int  # and group


def build_images(root: Path) -> dict[str, Image]:
    """Fill the directory that all images share, and return them by name."""
    venv.create(root / "python", symlinks=True)
    (packages,) = root.glob("python/lib/*/site-packages")
    (packages / "anchor.pth").write_text("/source\n/packages\n")
    (root / "python/bin/anchor").write_text(_PROGRAM)
    (root / "python/bin/anchor").chmod(0o755)
    new = _image(root, ROOT, ROOT / "examples")
    old = _image(root, sources_of(LAST_RELEASE.commit), released_chart().parent)
    return {
        "anchor:latest": new,
        "anchor:new": new,
        f"anchor:{LAST_RELEASE}": old,
        "registry.example.com/anchor:VERSION": new,
        "registry.example.com/shop:VERSION": _application(new),
    }


def released_chart(version: str = LAST_RELEASE.version) -> Path:
    """Return the directory of a release's chart."""
    (commit,) = (each.commit for each in RELEASED if each.version == version)
    directory = ROOT / ".cache" / f"examples-{commit[:8]}"
    with locked(directory):
        if not (directory / "examples").exists():
            archive = directory / "examples.tar"
            run("git", "-C", ROOT, "archive", "--output", archive, commit, "examples")
            run("tar", "--extract", "--file", archive, "--directory", directory)
    return directory / "examples/helm"


def _application(base: Image) -> Image:
    """Return the image of ``shop.py``, which has ``anchor.pyz`` and another user."""
    mounts = [
        (str(ROOT / "tests/kubernetes/shop.py"), "/server", True),
        (str(base.root / "python/bin/anchor"), "/python/bin/anchor.pyz", True),
    ]
    return Image(base.root, base.mounts + mounts, [], [], {"PATH": "/python/bin"}, user=1000)


def _image(root: Path, source: Path, examples: Path) -> Image:
    compileall.compile_dir(source / "anchor", quiet=1)  # the mount is read-only
    mounts = [(str(source / "anchor"), "/source/anchor", True)]
    mounts.append((sysconfig.get_path("purelib"), "/packages", True))
    shared = sys.base_prefix, "/lib", "/lib64", "/usr/lib", "/etc/ld.so.cache"
    mounts += [(path, path, True) for path in shared if os.access(path, os.F_OK)]
    dockerfile = (examples / "docker/Dockerfile").read_text().replace("\\\n", "")
    instructions = re.findall(r"^([A-Z]+) (.*)", dockerfile, re.MULTILINE)
    variables = shlex.split(" ".join(text for name, text in instructions if name == "ENV"))
    settings = dict(instructions)
    return Image(
        root,
        mounts,
        entrypoint=json.loads(settings["ENTRYPOINT"]),
        command=json.loads(settings.get("CMD", "[]")),
        environment=dict(each.split("=", 1) for each in variables) | {"PATH": "/python/bin"},
        user=int(settings["USER"].partition(":")[0]),
    )
