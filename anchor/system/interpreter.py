"""What this process and its children need to run the same code after the host has changed.

Import this module early, because it resolves the interpreter's path then.
"""

from __future__ import annotations

import os
import sys

_RESOLVED = os.path.realpath(sys.executable)
_RUNTIME = sys.modules.get("anchor_runtime")  # of a standalone anchor.pyz

# The first descriptor has the source of anchor.pyz's ``bundle`` module, and its state.
_INSTALL_BUNDLE = """
import marshal, os, sys
state, *archives = {}
bundle = sys.modules["anchor_bundle"] = type(sys)("anchor_bundle")
bundle.SOURCE, *arguments = marshal.loads(os.pread(state, os.fstat(state).st_size, 0))
os.close(state)
exec(bundle.SOURCE, vars(bundle))
bundle.install(bundle.Bundle(*arguments, archives))
"""


def is_standalone() -> bool:
    """Return whether anchor.pyz has brought this interpreter, which then lies in a cache."""
    return _RUNTIME is not None


def invocation(*flags: str) -> tuple[str, list[str], dict[str, str]]:
    """Return the executable, the first arguments and the environment of a child interpreter.

    It is this process's interpreter, even if a link such as ``python3`` now leads to another, or
    its successor if it was uninstalled. It is outside any virtual environment. ``flags`` isolate
    it; a standalone one is always isolated, and has no standard library before ``import_setup``.
    """
    if _RUNTIME:
        return _RUNTIME.child_invocation()  # type: ignore[no-any-return]
    python = _RESOLVED if os.access(_RESOLVED, os.X_OK) else sys.executable
    return python, [python, *flags], dict(os.environ)


def own_arguments() -> list[str]:
    """Return the arguments for ``command`` that start this program again."""
    return sys.argv[:] if _RUNTIME else sys.orig_argv[1:]


def command(arguments: list[str]) -> list[str]:
    """Return the command that starts anchor from its file, which may have been replaced."""
    if not _RUNTIME:
        return [sys.executable, *arguments]
    return arguments if os.access(arguments[0], os.X_OK) else ["/bin/sh", *arguments]


def read_file(path: str) -> bytes:
    """Return one of anchor's own files, which anchor.pyz need not have unpacked. Raises OSError."""
    if bundle := sys.modules.get("anchor_bundle"):
        return bytes(bundle.current.read(path))
    with open(path, "rb") as file:  # noqa: PTH123 - pathlib is slow to import
        return file.read()


def ensure_on_disk(path: str) -> bool:
    """Unpack one of anchor's own files for another program, and return whether it is there."""
    if bundle := sys.modules.get("anchor_bundle"):
        return bool(bundle.current.unpack(path))
    return os.path.isfile(path)  # noqa: PTH113 - pathlib is slow to import


def files_below(directory: str) -> list[str]:
    """Return the paths of anchor's own files in a directory and its subdirectories."""
    if bundle := sys.modules.get("anchor_bundle"):
        return list(bundle.current.files_below(directory))
    return [f"{parent}/{name}" for parent, _, names in os.walk(directory) for name in names]


def bundle_descriptors() -> list[int]:
    """Return the open files of anchor.pyz that a child must inherit; none in other installations.

    Their numbers are 20 or higher. Raises OSError.
    """
    bundle = sys.modules.get("anchor_bundle")
    libraries = _RUNTIME.descriptors if _RUNTIME else []
    return [*libraries, *bundle.current.export()] if bundle else []


def import_setup(descriptors: list[int]) -> str:
    """Return the code with which a child that was started with ``-S`` finds our modules.

    ``descriptors`` are the child's numbers for ``bundle_descriptors``.
    """
    if _RUNTIME:
        count = len(_RUNTIME.descriptors)
        start = f"import anchor_runtime; anchor_runtime.start_child({descriptors[:count]})"
        return start + _INSTALL_BUNDLE.format(descriptors[count:])
    if descriptors:
        return _INSTALL_BUNDLE.format(descriptors)
    return f"import sys; sys.path[:] = {list(map(str, sys.path))!a}"


def prepare_exec(*flags: str) -> tuple[str, list[str], dict[str, str], str]:
    """Return the ``invocation`` and the ``import_setup``, if any, to replace this process with.

    Raises OSError.
    """
    if not (descriptors := bundle_descriptors()):
        python = sys.executable  # a restart needs the virtual environment
        return python, [python, *flags], dict(os.environ), ""
    for descriptor in descriptors:
        os.set_inheritable(descriptor, True)
    return *invocation(*flags), import_setup(descriptors)


def unpacking_error(arguments: list[str]) -> str:
    """Let anchor.pyz prepare its cache directory, and return why it cannot start, or "".

    ``arguments`` are its ``own_arguments``.
    """
    if "anchor_bundle" not in sys.modules:
        return ""
    import subprocess  # noqa: PLC0415 - rarely needed

    probe = command([*arguments, "--version"])
    try:
        result = subprocess.run(probe, capture_output=True, check=False)  # noqa: S603 - ourselves
    except OSError as error:  # for example, while a new file is being copied
        return str(error)
    return result.stderr.decode(errors="replace").strip() if result.returncode else ""
