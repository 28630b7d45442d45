"""Fill /image with the image's root file system: the standalone file, unpacked, and glibc.

This runs in the build context during the image build. If that has no standalone ``anchor.pyz``,
one is built from the source: a checkout, or the ``source.tar`` that a plain build has left.
"""

import os
import shutil
import subprocess
import sys
import sysconfig
import zipfile
from pathlib import Path

USER = 65532  # must match the Dockerfile
ROOT = Path("/image")
HINT = (
    "run `python3 build_zipapp.py --standalone`, or let Docker build it: "
    "docker build -t anchor -f examples/docker/Dockerfile ."
)

# What the standalone file expects from its host, as patterns below /.
GLIBC = ("c", "dl", "m", "pthread", "rt", "util")
HOST_FILES = (
    "lib*/ld-linux*",
    *(f"lib/{sysconfig.get_config_var('MULTIARCH')}/lib{name}.so.*" for name in GLIBC),
    "etc/ssl/certs/ca-certificates.crt",
    "lib/terminfo",  # until Debian 12
    "usr/share/terminfo",
    "usr/lib/locale/C.utf8",
    "usr/share/zoneinfo",
)
UNWANTED_TIME_ZONES = shutil.ignore_patterns("posix", "right", "localtime")

# For HEALTHCHECK. Any HTTP response counts as alive, including the one that demands TLS.
ALIVE = """\
import os, socket, sys
getenv = os.environ.get
port = int(getenv("ANCHOR_HTTP_PORT") or int(getenv("ANCHOR_PORT") or 7001) + 1000)
with socket.create_connection(("127.0.0.1", port), 4) as connection:
    connection.send(b"GET /livez HTTP/1.1\\r\\nHost: localhost\\r\\n\\r\\n")
    sys.exit(not connection.recv(5) == b"HTTP/")
"""


def main() -> None:
    """Fill the root directory."""
    unpack(standalone_file())
    copy_host_files()
    entrypoint = Path(__file__).with_name("entrypoint.py").read_text()
    for name, text in (("anchor", entrypoint), ("alive", ALIVE)):
        program = ROOT / "usr/local/bin" / name
        program.write_text(f"#!/usr/local/bin/python3 -IS\n{text}")
        program.chmod(0o755)
    (ROOT / "etc/nsswitch.conf").write_text("hosts: files dns\n")
    (ROOT / "etc/passwd").write_text(f"anchor:x:{USER}:{USER}::/data:\n")
    # A new volume inherits the owner and mode of its directory.
    for directory, mode in (("data", 0o700), ("tmp", 0o1777)):
        (ROOT / directory).mkdir()
        (ROOT / directory).chmod(mode)
    os.chown(ROOT / "data", USER, USER)


def standalone_file() -> Path:
    """Return the path of the standalone file, building it if necessary."""
    file = Path(__file__).resolve().with_name("anchor.pyz")
    if file.exists() and file.read_bytes().startswith(b"#!/bin/sh"):
        return file
    if Path("source.tar").exists():
        run("tar", "--extract", "--no-same-owner", "--file=source.tar")
    if file.exists() or not Path("build_zipapp.py").exists():
        sys.exit(f"examples/docker has no standalone anchor.pyz: {HINT}")
    run(sys.executable, "build_zipapp.py", "--standalone", "--output", file)
    return file


def unpack(file: Path) -> None:
    """Let the file unpack itself, and arrange its parts as an ordinary Python.

    The image then needs neither a shell nor the archive, and Helm's jobs can run ``python3``.
    """
    cache = Path("/unpacked")
    run("env", f"SHIV_ROOT={cache}", "sh", file, "--version")
    (python,) = cache.glob("runtime_*/python3")
    (modules,) = cache.glob("*/site-packages")  # with the standard library
    version = modules.parent.name.rpartition("-")[2]
    prefix = ROOT / "usr/local"
    (prefix / "bin").mkdir(parents=True)
    shutil.move(python, prefix / "bin")
    shutil.move(modules / "runtime.libs", ROOT / "usr/lib")
    shutil.copytree(modules, prefix / "lib/anchor")
    (prefix / "lib/anchor/lib-dynload").mkdir()  # Python warns if this is missing
    (prefix / f"lib/python{version}").symlink_to("anchor")
    with zipfile.ZipFile(file) as archive:
        for name in archive.namelist():
            if name.startswith("licenses/"):
                archive.extract(name, prefix / "share")


def copy_host_files() -> None:
    """Copy ``HOST_FILES`` to the same paths below the root."""
    for pattern in HOST_FILES:
        for source in Path("/").glob(pattern):
            target = ROOT / source.relative_to("/")
            target.parent.mkdir(parents=True, exist_ok=True)
            if source.is_dir():
                shutil.copytree(source, target, symlinks=True, ignore=UNWANTED_TIME_ZONES)
            else:
                shutil.copy(source, target)


def run(*command: str | Path) -> None:
    """Run a program, and exit if it fails. It has then printed the reason."""
    if status := subprocess.call(command):  # noqa: S603 - ours
        sys.exit(status)


if __name__ == "__main__":
    main()
