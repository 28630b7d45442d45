"""Fetches the pinned CPython: the packages of conda-forge that ``cpython.sha256`` lists.

Each directory of the cache is named after a hash and appears by a rename, so concurrent and
interrupted runs are safe. Run as a script, this file pins the newest packages.

This file must load in Python 3.6 and later, and work in 3.10 and later.
"""

import hashlib
import json
import os
import platform
import re
import shutil
import tempfile
from functools import lru_cache
from pathlib import Path

from environments import LOCKS, ROOT, BuildError, create_environment, install, report, start

VERSION = "3.14"  # rocksdict has no wheel for a later one
LOCK = LOCKS / "cpython.sha256"
SUBDIRS = {"x86_64": "linux-64", "aarch64": "linux-aarch64"}
# "cp314" is the build with the GIL. Some wheels need the C++ library.
SPECS = (f"python {VERSION}.* *_cp{VERSION.replace('.', '')}", "libstdcxx")
# Dependencies that neither anchor nor its tests load.
UNUSED = ("_openmp_mutex", "ld_impl_", "libgomp", "python_abi", "tk", "tzdata")

# The packages contain paths below the directory in which they were built. These lead to the host's
# files instead, and all others to a directory that cannot exist. That includes openssl.cnf: the
# host's may have options and modules for another OpenSSL.
HOST_PATHS = {
    b"/ssl/certs": b"/etc/ssl/certs",
    b"/share/terminfo": b"/etc/terminfo:/lib/terminfo:/usr/share/terminfo",
    b"/share/zoneinfo": b"/usr/share/zoneinfo",
}
NOWHERE = b"/proc/none"
# conda-forge's ncurses looks for 78/xterm, but Linux distributions have x/xterm.
TERMINFO_FORMATS = b"%s/./%02x/%s\0", b"%s/././%c/%s\0"
DOWNLOAD_FAILED = 3  # an exit status of conda_forge.py


class DownloadError(BuildError):
    """conda-forge has not delivered a package. A package with a wrong hash is another error."""


def fetch(machine: str, response_seconds: float = 600) -> "dict[str, Path]":
    """Return the directory of each package by name, extracted unchanged and with its ``info/``.

    Raises DownloadError if a download fails, or the first does not begin in ``response_seconds``.
    """
    cache = cache_directory()
    directories = {
        pin: cache / pin.split()[0]
        for pin in LOCK.read_text().splitlines()
        if os.path.dirname(pin.split()[1]) in {SUBDIRS[machine], "noarch"}
    }
    missing = [pin for pin, directory in directories.items() if not directory.exists()]
    if missing:
        report(f"fetching CPython {VERSION} for {machine} from conda-forge")
        with tempfile.TemporaryDirectory(prefix="partial-", dir=cache) as work:
            run_conda_forge("download", work, str(response_seconds), *missing)
            for pin in missing:
                publish(Path(work, directories[pin].name), directories[pin])
    return {package_name(pin): directory for pin, directory in directories.items()}


def interpreter() -> Path:
    """Merge this machine's packages into one prefix, and return the path of its interpreter."""
    machine = platform.machine()
    digest = hashlib.sha256(LOCK.read_bytes() + Path(__file__).read_bytes()).hexdigest()
    prefix = cache_directory() / f"{machine}-{digest[:12]}"
    if not prefix.exists():
        packages = fetch(machine)
        with tempfile.TemporaryDirectory(prefix="partial-", dir=prefix.parent) as work:
            merged, metadata = Path(work, "prefix"), shutil.ignore_patterns("info")
            for package in packages.values():
                shutil.copytree(package, merged, symlinks=True, ignore=metadata, dirs_exist_ok=True)
                for name in placeholders(package):
                    (merged / name).write_bytes(relocated(package, (package / name).read_bytes()))
            for program in (merged / "bin").iterdir():  # on a PATH, these would hide the host's
                if not program.name.startswith("python"):
                    program.unlink()
            publish(merged, prefix)
    return prefix / "bin" / f"python{VERSION}"


def relocated(package: Path, content: bytes) -> bytes:
    """Return a package's file with the paths of its build replaced; see :data:`HOST_PATHS`."""
    is_binary = content.startswith(b"\x7fELF")

    def relocate(match: "re.Match[bytes]") -> bytes:
        text, prefix = match[0], match[1]
        for path, host_path in HOST_PATHS.items():
            text = text.replace(prefix + path, host_path)
        text = text.replace(prefix, NOWHERE)
        return text.ljust(len(match[0]), b"\0") if is_binary else text

    for prefix in sorted(set(placeholders(package).values()), reverse=True):
        content = re.sub(b"(%s)[^\0]*" % re.escape(prefix), relocate, content)
    return content.replace(*TERMINFO_FORMATS)


@lru_cache(maxsize=None)  # noqa: UP033 - Python 3.6 has no functools.cache
def placeholders(package: Path) -> "dict[str, bytes]":
    """Return, by file, the text that conda would replace with the installation's directory."""
    files = json.loads((package / "info" / "paths.json").read_bytes())["paths"]
    key = "prefix_placeholder"
    return {file["_path"]: file[key].encode() for file in files if file.get(key)}


def cache_directory() -> Path:
    """Return the cache in the checkout, or the user's own if that is read-only or ``noexec``."""
    own = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
    choices = ROOT / ".cache" / "cpython", Path(own, "anchor-build")
    for directory in choices:
        try:
            directory.mkdir(parents=True, exist_ok=True)
        except OSError:
            continue
        if os.access(directory, os.W_OK) and not os.statvfs(directory).f_flag & os.ST_NOEXEC:
            return directory
    raise BuildError(
        f"cannot write and execute in {choices[0]} or {choices[1]}: set XDG_CACHE_HOME"
    )


def publish(finished: Path, directory: Path) -> None:
    """Rename a directory, unless another process has published the same contents first."""
    try:
        finished.rename(directory)
    except OSError:
        if not directory.is_dir():
            raise


def package_name(pin: str) -> str:
    """Return the name in ``SHA256  SUBDIR/NAME-VERSION-BUILD.conda``."""
    return os.path.basename(pin).rsplit("-", 2)[0]


def run_conda_forge(*arguments: "str | Path") -> None:
    """Run conda_forge.py in a temporary virtual environment."""
    with tempfile.TemporaryDirectory(prefix="anchor-build-") as directory:
        python = create_environment(Path(directory))
        install(python, "conda")
        with start([python, LOCKS / "conda_forge.py", *arguments]) as process:
            output = process.communicate()[0].decode(errors="replace").strip()
    if process.returncode == DOWNLOAD_FAILED:
        raise DownloadError(output)
    if process.returncode != 0:
        raise BuildError(output or f"conda_forge.py failed ({process.returncode})")


def write_lock() -> None:
    """Pin the newest packages for every architecture."""
    with tempfile.NamedTemporaryFile("r") as solved:
        for subdir in SUBDIRS.values():
            run_conda_forge("solve", solved.name, subdir, *SPECS)
        pins = {pin for pin in solved if not package_name(pin).startswith(UNUSED)}
    LOCK.write_text("".join(sorted(pins, key=lambda pin: pin.split()[1])))


if __name__ == "__main__":
    write_lock()
