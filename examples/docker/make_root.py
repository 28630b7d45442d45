"""Build the image's root file system: anchor unpacked, its Python, and nothing else.

This runs in ``python:…-slim`` during the image build and fills /image. It uses the ``anchor.pyz``
next to it, or builds one if it runs in a checkout.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

USER = 65532  # must match the Dockerfile
CA_CERTIFICATES = Path("/etc/ssl/certs/ca-certificates.crt")  # for backups in S3
DOCKER_BUILD_HINT = "or let Docker build it: docker build -t anchor -f examples/docker/Dockerfile ."

# Omit developer tools, and modules that would pull in system libraries that anchor does not use.
UNWANTED = shutil.ignore_patterns(
    *("__pycache__", "site-packages", "dist-packages", "config-*", "test", "idlelib", "lib2to3"),
    *("ensurepip", "tkinter", "turtle*", "pydoc_data", "venv"),
    *("_test*", "_ctypes_test*", "xx*", "_tkinter*", "_sqlite3*", "_dbm*", "_gdbm*", "readline*"),
    *("_crypt*", "nis.*"),
)

ANCHOR = """\
#!{python} -IS
import sys
sys.path.append("{packages}")
from anchor.__main__ import main
sys.exit(main())
"""

# For HEALTHCHECK. Any HTTP response counts as alive, including the one that demands TLS.
ALIVE = """\
#!{python} -IS
import os, socket, sys
getenv = os.environ.get
port = int(getenv("ANCHOR_HTTP_PORT") or int(getenv("ANCHOR_PORT") or 7001) + 1000)
with socket.create_connection(("127.0.0.1", port), 4) as connection:
    connection.send(b"GET /livez HTTP/1.1\\r\\nHost: localhost\\r\\n\\r\\n")
    sys.exit(not connection.recv(5) == b"HTTP/")
"""


def main(root: Path) -> None:
    """Fill the root directory."""
    for name in ("lib", "lib64"):  # symbolic links into /usr
        if Path("/", name).is_symlink():
            (root / "usr" / name).mkdir(parents=True)
            (root / name).symlink_to(f"usr/{name}")
    packages = root / "usr/local/lib/anchor"
    unpack(find_file(), packages)
    copy_python(root)
    copy_libraries(root)
    copy_time_zones(root)
    write_programs(root, f"/{packages.relative_to(root)}")
    copy(CA_CERTIFICATES, root)
    # A volume mounted on /data inherits its owner and mode.
    for directory, mode in (("data", 0o700), ("tmp", 0o1777)):
        (root / directory).mkdir()
        (root / directory).chmod(mode)
    os.chown(root / "data", USER, USER)


def find_file() -> Path:
    """Return the path of ``anchor.pyz``, building it in a checkout."""
    here = Path(__file__).resolve().parent
    file = here / "anchor.pyz"
    build = here.parent.parent / "build_zipapp.py"
    if build.exists():
        run(sys.executable, build, "--output", file)
    if not file.exists():
        sys.exit(
            f"examples/docker has no anchor.pyz: run `python3 build_zipapp.py`, {DOCKER_BUILD_HINT}"
        )
    return file


def unpack(file: Path, packages: Path) -> None:
    """Run the file so that it unpacks itself, which also checks the platform."""
    cache = Path("/tmp/unpacked")  # noqa: S108 - private to the build
    command: list[str | Path] = [sys.executable, file, "--version"]
    environment = {**os.environ, "SHIV_ROOT": str(cache)}
    if subprocess.run(command, env=environment, check=False).returncode:  # noqa: S603 - ours
        sys.exit(f"build the file for this platform, {DOCKER_BUILD_HINT}")
    (unpacked,) = cache.glob("*/site-packages")
    shutil.copytree(unpacked, packages)


def copy_python(root: Path) -> None:
    """Copy the interpreter and its library, precompiled because the image is read-only."""
    python = Path(sys.executable).resolve()
    copy(python, root)
    (root / python.relative_to("/")).with_name("python3").symlink_to(python.name)
    library = Path(sysconfig.get_path("stdlib"))
    copied = root / library.relative_to("/")
    shutil.copytree(library, copied, ignore=UNWANTED, symlinks=True)
    options = ("-q", "--invalidation-mode", "unchecked-hash", "-s", root, "-p", "/")
    run(sys.executable, "-m", "compileall", *options, copied)


def copy_libraries(root: Path) -> None:
    """Copy the linked shared libraries, the locale and the dashboard's terminfo files."""
    needed = run("ldd", sys.executable, *root.rglob("*.so"))
    if missing := re.findall(r"(\S+) => not found", needed):
        sys.exit(f"there is no {', '.join(sorted(set(missing)))} here")
    for library in set(re.findall(r"(/\S+) \(0x", needed)):
        if not library.startswith(str(root)):
            copy(Path(library), root)
    # Debian 12 and later releases keep terminfo in different directories.
    for known in ("lib/terminfo", "usr/share/terminfo", "usr/lib/locale/C.utf8"):
        if Path("/", known).exists():
            shutil.copytree(Path("/", known), root / known, symlinks=True)


def copy_time_zones(root: Path) -> None:
    """Copy the time zone database for ``cron --timezone``, without its alternative versions."""
    zones = "usr/share/zoneinfo"
    unwanted = shutil.ignore_patterns("posix", "right", "localtime")
    shutil.copytree(Path("/", zones), root / zones, ignore=unwanted, symlinks=True)


def write_programs(root: Path, packages: str) -> None:
    """Write the image's executables, nsswitch.conf and passwd."""
    python = str(Path(sys.executable).resolve())
    for name, text in (("anchor", ANCHOR), ("alive", ALIVE)):
        program = root / "usr/local/bin" / name
        program.parent.mkdir(parents=True, exist_ok=True)
        program.write_text(text.format(python=python, packages=packages))
        program.chmod(0o755)
    (root / "etc").mkdir()
    (root / "etc/nsswitch.conf").write_text("hosts: files dns\n")
    (root / "etc/passwd").write_text(f"anchor:x:{USER}:{USER}::/data:\n")


def copy(file: Path, root: Path) -> None:
    """Copy a file to the same path below the root."""
    target = root / file.relative_to("/")
    target.parent.mkdir(parents=True, exist_ok=True)
    shutil.copy(file, target)


def run(*command: str | Path) -> str:
    """Run a program and return its output, or exit if it fails."""
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)  # noqa: S603 - ours
    if done.returncode:
        sys.exit(f"{Path(command[0]).name} has failed: {done.returncode}")
    return done.stdout


if __name__ == "__main__":
    main(Path("/image"))
