"""Chooses the interpreter for the build and the tests, whichever Python has started them.

In order of preference, that is the running one, another one of this machine, or the pinned CPython.
This file must work in Python 3.6 and later.
"""

import importlib.util
import os
import platform
import sys
from typing import TYPE_CHECKING

import cpython
import search
from environments import LOCKS, BuildError
from main import USE_WSL, glibc_version

if TYPE_CHECKING:
    from collections.abc import Sequence

# The platforms for which every locked package has wheels.
MACHINES = ("x86_64", "aarch64")
GLIBC = (2, 28)
SUPPORTED = (
    f"CPython {cpython.VERSION} on x86-64 or ARM64 Linux with glibc 2.28 or later "
    "(for development also on macOS)"
)

# Run by another interpreter with this directory as its argument; see search.find.
PROBE = """
import os, sys
sys.path.insert(0, sys.argv[1])
import interpreters
if interpreters.is_usable():
    os.write(1, os.fsencode(sys.executable))
"""


def switch_if_needed(arguments: "Sequence[str]") -> None:
    """Return if this interpreter is usable. Otherwise, execute another one with ``arguments``."""
    if is_usable():
        return
    if sys.platform == "win32":
        raise BuildError(USE_WSL)
    if not is_supported_host() or search.has_option(search.SWITCHED):
        raise unsupported("use another machine")
    python = search.find(cpython.VERSION, PROBE, str(LOCKS))
    if python:
        print(f"this is {describe()}; using {os.fsdecode(python)}", file=sys.stderr, flush=True)
    else:
        check_can_fetch()
        missing = f"found no CPython {cpython.VERSION} with venv"
        choice = f"the pinned CPython {cpython.VERSION}"
        print(f"this is {describe()}; {missing}; using {choice}", file=sys.stderr, flush=True)
        python = cpython.interpreter()
    os.execv(python, [python, "-X", search.SWITCHED, *arguments])  # noqa: S606 - no shell is needed


def check_has_wheels(system: str) -> None:
    """Raise BuildError if the locked packages cannot be installed on this Mac."""
    if system == "darwin" and platform.machine() == "x86_64":
        raise BuildError(
            "the pinned bcrypt and cryptography have no wheels for an Intel Mac's Python; "
            "`pip install --prefer-binary .` installs the command `anchor` with older ones"
        )


def check_can_fetch() -> None:
    """Raise BuildError unless this interpreter can install ``conda.txt`` and run the pinned one."""
    if not has_ensurepip():
        raise BuildError("needs Python's venv with ensurepip (on Debian: apt install python3-venv)")
    if sys.platform != "linux" or sys.version_info < (3, 10) or not has_standard_abi():
        raise unsupported(f"install python{cpython.VERSION}")


def unsupported(advice: str) -> BuildError:
    """Return an error that says what is needed, what this machine has, and what to do."""
    host = f"{sys.platform} {platform.machine()}"
    if sys.platform == "linux":
        version = ".".join(map(str, glibc_version()))
        host += f" with glibc {version}" if version else " with musl or another C library"
    return BuildError(f"needs {SUPPORTED}; this is {describe()} on {host}; {advice}")


def describe() -> str:
    """Describe this interpreter, including whatever makes it unusable."""
    parts = {
        "32-bit": sys.maxsize <= 2**32,
        "free-threaded": "t" in getattr(sys, "abiflags", ""),
        f"{platform.python_implementation()} {platform.python_version()}": True,
        "without venv": not has_ensurepip(),
    }
    return " ".join(part for part, applies in parts.items() if applies)


def is_usable() -> bool:
    """Return whether this interpreter is among :data:`SUPPORTED` and can install packages."""
    has_wheels = "{}.{}".format(*sys.version_info) == cpython.VERSION
    return is_supported_host() and has_standard_abi() and has_wheels and has_ensurepip()


def is_supported_host() -> bool:
    """Return whether this machine would be supported with the right Python."""
    has_system = sys.platform == "darwin" or (sys.platform == "linux" and glibc_version() >= GLIBC)
    return has_system and platform.machine() in {*MACHINES, "arm64"}


def has_standard_abi() -> bool:
    """Return whether this is a 64-bit CPython with the GIL, which the wheels need."""
    return sys.implementation.name == "cpython" and "t" not in sys.abiflags and sys.maxsize > 2**32


def has_ensurepip() -> bool:
    """Return whether ``venv`` works. Debian has a separate package for this part of it."""
    return importlib.util.find_spec("ensurepip") is not None
