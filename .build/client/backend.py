"""The build backend (PEP 517) of the distribution ``anchor-client``.

The sources lie outside this project's directory, which the usual backends support poorly. This one
needs only the standard library, so the client also installs without a package index, and it writes
nothing into the checkout.
"""

import sys

if sys.version_info < (3, 14):
    sys.exit(f"anchor-client needs Python 3.14 or later; this is Python {sys.version.split()[0]}")

import base64
import hashlib
import io
import re
import tarfile
import tomllib
import zipfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
# A source distribution keeps the main project's files in a subdirectory.
ROOT = HERE / "main" if (HERE / "PKG-INFO").exists() else HERE.parent.parent
# The installed files, below anchor/. The last lines are what the client shares with the server.
PATTERNS = (
    *("__init__.py", "py.typed", "client/**/*.py", "documents/*.py", "testing/**/*.py"),
    *("conventions/*.py", "settings.py", "system/__init__.py", "system/fsync.py"),
    *("security/__init__.py", "security/names.py", "security/tokens.py"),
)

PROJECT = tomllib.loads((HERE / "pyproject.toml").read_text("utf-8"))["project"]
MAIN_PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
[VERSION] = re.findall(r'(?m)^VERSION = "(.+)"', (ROOT / "anchor/settings.py").read_text("utf-8"))
STEM = f"{PROJECT['name'].replace('-', '_')}-{VERSION}"

[AGE_REQUIREMENT] = PROJECT["optional-dependencies"]["age"]

METADATA = f"""\
Metadata-Version: 2.4
Name: {PROJECT["name"]}
Version: {VERSION}
Summary: {PROJECT["description"]}
License-Expression: {PROJECT["license"]}
License-File: LICENSE
Requires-Python: {PROJECT["requires-python"]}
Provides-Extra: age
Requires-Dist: {AGE_REQUIREMENT}; extra == "age"
""".encode()
WHEEL = b"Wheel-Version: 1.0\nGenerator: anchor\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
# The earliest time that a zip file can store, 1980-01-01, in seconds since 1970.
ZIP_EPOCH = 315_532_800


def build_wheel(
    wheel_directory: str, config_settings: object = None, metadata_directory: object = None
) -> str:
    """Write the wheel and return its file name."""
    return write_wheel(wheel_directory, sources())


def build_editable(
    wheel_directory: str, config_settings: object = None, metadata_directory: object = None
) -> str:
    """Write a wheel that puts the checkout on the module path (PEP 660)."""
    return write_wheel(wheel_directory, {"anchor_client.pth": bytes(ROOT) + b"\n"})


def build_sdist(sdist_directory: str, config_settings: object = None) -> str:
    """Write the source distribution and return its file name."""
    files = {f"main/{name}": content for name, content in sources().items()}
    files |= {f"main/{name}": (ROOT / name).read_bytes() for name in ("pyproject.toml", "LICENSE")}
    files |= {name: (HERE / name).read_bytes() for name in ("pyproject.toml", "backend.py")}
    files |= {"PKG-INFO": METADATA, "LICENSE": files["main/LICENSE"]}
    path = Path(sdist_directory, f"{STEM}.tar.gz")
    with tarfile.open(path, "w:gz") as archive:
        for name, content in files.items():
            entry = tarfile.TarInfo(f"{STEM}/{name}")
            entry.size, entry.mtime = len(content), ZIP_EPOCH
            archive.addfile(entry, io.BytesIO(content))
    return path.name


def sources() -> dict[str, bytes]:
    """Return the contents of the files to install, by path."""
    paths = [path for pattern in PATTERNS for path in (ROOT / "anchor").glob(pattern)]
    return {path.relative_to(ROOT).as_posix(): path.read_bytes() for path in sorted(paths)}


def write_wheel(directory: str, files: dict[str, bytes]) -> str:
    """Write the files and the metadata as a reproducible wheel, and return its file name."""
    info = f"{STEM}.dist-info"
    plugins = MAIN_PROJECT["entry-points"]["pytest11"]
    entry_points = "".join(f"{name} = {module}\n" for name, module in plugins.items())
    files = files | {
        f"{info}/METADATA": METADATA,
        f"{info}/WHEEL": WHEEL,
        f"{info}/entry_points.txt": f"[pytest11]\n{entry_points}".encode(),
        f"{info}/licenses/LICENSE": (ROOT / "LICENSE").read_bytes(),
    }
    record = "".join(
        f"{name},{digest(content)},{len(content)}\n" for name, content in files.items()
    )
    files[f"{info}/RECORD"] = f"{record}{info}/RECORD,,\n".encode()
    path = Path(directory, f"{STEM}-py3-none-any.whl")
    with zipfile.ZipFile(path, "w") as archive:
        for name, content in files.items():
            entry = zipfile.ZipInfo(name)
            entry.external_attr = 0o100644 << 16
            archive.writestr(entry, content, zipfile.ZIP_DEFLATED)
    return path.name


def digest(content: bytes) -> str:
    """Return a file's hash in the format of a wheel's RECORD."""
    encoded = base64.urlsafe_b64encode(hashlib.sha256(content).digest())
    return f"sha256={encoded.decode().rstrip('=')}"
