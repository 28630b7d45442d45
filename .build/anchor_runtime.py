"""Starts the interpreter of a standalone anchor.pyz, and those of its children.

The standard library is part of the bundle, so ``anchor_bundle.py`` verifies and replaces it as it
does anchor's own modules. Two things are needed earlier, and both outlast the cache:

- A zip archive at the end of the interpreter's executable has this module and those that Python
  imports at its start. A child executes ``/proc/self/exe``, and imports them from that path too.
- The ``FIRST_LIBRARIES`` stay open, and a child inherits them.

No search path leads into the cache, because any user can recreate a deleted directory in /tmp.
Instead, a library is loaded by its path before the module that needs it.
"""

from __future__ import annotations

import _imp
import os
import sys
from _frozen_importlib import ModuleSpec

# Filled in by standalone.py: the bundled libraries of each extension module, in the loading order.
NEEDED: dict[str, list[str]] = {}

FIRST_LIBRARIES = ("libz.so.1", "libffi.so.8", "zlib.so", "fcntl.so", "_ctypes.so")
LIBRARY_DIRECTORY = "runtime.libs"
OWN_EXECUTABLE = "/proc/self/exe"
FIRST_DESCRIPTOR = 20  # as in anchor_bundle.py
SAVED_VARIABLE = "_ANCHOR_ENVIRONMENT_"  # see header.sh
HIDDEN_PREFIX = "_ANCHOR_HIDDEN_"
MFD_CLOEXEC = 1

descriptors: list[int] = []
"""The open ``FIRST_LIBRARIES``."""
loaded = set(FIRST_LIBRARIES)


def start() -> None:
    """Load what ``anchor_bundle.py`` needs, in the process that header.sh has started."""
    paths = _unpacked_paths()
    _load_first_libraries(paths)
    import fcntl

    for path in paths:
        with open(path, "rb", buffering=0) as file:
            descriptors.append(fcntl.fcntl(file, fcntl.F_DUPFD_CLOEXEC, FIRST_DESCRIPTOR))


def start_child(inherited: list[int]) -> None:
    """Do the same in a child, which has inherited ``descriptors`` and ``child_invocation``."""
    descriptors[:] = inherited
    for descriptor in inherited:
        os.set_inheritable(descriptor, False)
    paths = [f"/proc/self/fd/{descriptor}" for descriptor in inherited]
    _load_first_libraries(paths if os.path.exists(OWN_EXECUTABLE) else _unpacked_paths())
    del os.environ["PYTHONHOME"], os.environ["PYTHONCOERCECLOCALE"]
    for name in [name for name in os.environ if name.startswith(HIDDEN_PREFIX)]:
        os.environ[name.removeprefix(HIDDEN_PREFIX)] = os.environ.pop(name)


def child_invocation() -> tuple[str, list[str], dict[str, str]]:
    """Return the executable, the first arguments and the environment of a child interpreter."""
    # Python reads configuration files beside its argv[0], where no user may be able to create any.
    program, name = OWN_EXECUTABLE, "/proc/self/python3"
    if not os.path.exists(program):  # a chroot without /proc
        program = name = sys.executable
    # -I would ignore our PYTHONHOME, so the user's settings for Python are hidden instead.
    environment = {
        HIDDEN_PREFIX + key if key.startswith("PYTHON") else key: value
        for key, value in os.environ.items()
    }
    ours = {"PYTHONHOME": program, "PYTHONCOERCECLOCALE": "0"}
    return program, [name, "-PS", "-Xutf8"], environment | ours


def restore_environment() -> None:
    """Undo what the shell and the interpreter have changed in the environment."""
    saved: list[str] = []
    while part := os.environ.pop(f"{SAVED_VARIABLE}{len(saved)}", ""):
        saved.append(part)
    if saved[-1:] == ["="]:
        import binascii

        os.environb.clear()
        for variable in binascii.a2b_base64("".join(saved[:-1])).split(b"\0"):
            name, _, value = variable.partition(b"=")
            if name:
                os.environb.setdefault(name, value)


def load_library(path: str) -> None:
    """Load a shared library, which the dynamic linker then finds by name. Raises ImportError."""
    import _ctypes

    try:
        _ctypes.dlopen(path)
    except OSError as error:
        raise ImportError(str(error)) from None


def memfd_create(name: str) -> int:
    """Stand in for ``os.memfd_create``, which a CPython built for glibc 2.17 lacks."""
    ffi = sys.modules["_ctypes"]  # ``ctypes`` needs libraries that may first need this function
    function = ffi.dlsym(ffi.dlopen(None), "memfd_create")
    descriptor: int = ffi.call_function(function, (os.fsencode(name), MFD_CLOEXEC))
    if descriptor < 0:
        raise OSError(f"cannot create {name} in memory")
    return descriptor


def _unpacked_paths() -> list[str]:
    return [os.path.join(os.path.dirname(sys.executable), name) for name in FIRST_LIBRARIES]


def _load_first_libraries(paths: list[str]) -> None:
    for file, path in zip(FIRST_LIBRARIES, paths, strict=True):
        name = file.partition(".")[0]
        try:
            module = _imp.create_dynamic(ModuleSpec(name, None, origin=path))
        except ImportError:
            if name.startswith("lib"):  # It is no module, but it stays loaded.
                continue
            raise
        _imp.exec_dynamic(module)
        sys.modules[name] = module
