"""Creates virtual environments and runs pip and other commands, for the build and the tests.

This file must load in Python 3.6 and later, and work in 3.10 and later.
"""

import errno
import os
import re
import select
import subprocess
import sys
import sysconfig
import zipfile
from pathlib import Path
from typing import TYPE_CHECKING, cast

if TYPE_CHECKING:
    from collections.abc import Iterator
    from typing import IO

LOCKS = Path(__file__).resolve().parent
ROOT = LOCKS.parent

# pip's output when the package index does not respond, and the advice for that case.
NO_RESPONSE = re.compile("after connection broken by|timed out")
ADVICE = "check the network, or set PIP_INDEX_URL to a reachable index"
SILENT_SECONDS = 5


class BuildError(Exception):
    """The build failed; the message is for the user."""


def report(message: str) -> None:
    """Print a progress message."""
    print(f"{message} …", file=sys.stderr, flush=True)


def create_environment(directory: Path) -> Path:
    """Create a virtual environment with pip, and return the path of its interpreter.

    Unpacking pip's wheel saves the 5 s that ensurepip takes to install and compile it.
    """
    wheel = bundled_pip()
    run([sys.executable, "-m", "venv", "--clear", *(["--without-pip"] if wheel else []), directory])
    if wheel:
        with zipfile.ZipFile(wheel) as archive:
            archive.extractall(next(directory.glob("lib/python*/site-packages")))
    return directory / "bin" / "python"


def bundled_pip() -> "Path | None":
    """Return the wheel that ensurepip would install, or None if it is in an unusual place."""
    own = Path(sysconfig.get_path("stdlib"), "ensurepip", "_bundled")
    for directory in filter(None, [sysconfig.get_config_var("WHEEL_PKG_DIR"), own]):
        wheels = sorted(Path(directory).glob("pip-*.whl"))
        if wheels:
            return wheels[-1]
    return None


def install(python: Path, lock: str) -> None:
    """Install the packages in a lock file, verifying their hashes."""
    options = ["--no-compile", "--no-warn-script-location"]
    options += ["--no-build-isolation"]  # source packages are built with the tools in tools.txt
    # otherwise Debian 12's pip runs a setup.py that cannot import its own modules
    options += ["--use-pep517"]
    fetch([*pip_command(python, "install", LOCKS / f"{lock}.txt"), *options])


def pip_command(python: Path, action: str, lock: Path) -> "list[str]":
    """Return the command that installs or downloads exactly the packages in a lock file."""
    pip = [str(python), "-m", "pip", "-v", "--disable-pip-version-check", "--no-input", action]
    options = ["--retries", "4", "--only-binary", ":all:", "--require-hashes", "--no-deps"]
    return [*pip, *options, "-r", str(lock)]


def fetch(pip: "list[str | Path]") -> None:
    """Run pip. Report early if the package index is slow, and blame it if pip then fails."""
    output, has_reported = "", False
    with start(pip) as process:
        for chunk in output_chunks(process):
            output += chunk
            # Silence means waiting for the index only between pip's first output and installing.
            is_waiting = output and not chunk and "\nInstalling " not in output
            if (is_waiting or NO_RESPONSE.search(output)) and not has_reported:
                has_reported = True
                report(f"still waiting for {describe_index(output)}; if this continues, {ADVICE}")
    if process.returncode != 0 and NO_RESPONSE.search(output) and "HASHES" not in output:
        raise BuildError(f"{describe_index(output)} does not respond: {ADVICE}")
    check(pip, process.returncode, output[max(output.find("ERROR: "), 0) :])


def output_chunks(process: "subprocess.Popen[bytes]") -> "Iterator[str]":
    """Yield a process's output as it arrives, and "" after each ``SILENT_SECONDS`` of silence."""
    pipe = cast("IO[bytes]", process.stdout).fileno()
    while True:
        if not select.select([pipe], [], [], SILENT_SECONDS)[0]:
            yield ""
            continue
        chunk = os.read(pipe, 1 << 16)
        if not chunk:
            return
        yield chunk.decode(errors="replace")


def describe_index(output: str) -> str:
    """Describe the package index. pip prints only a non-default one, with passwords masked."""
    match = re.search("^Looking in indexes: (.*)", output, re.MULTILINE)
    return f"the package index {match.group(1).strip()}" if match else "the package index"


def run(command: "list[str | Path]") -> None:
    """Run a command; its output is shown only if it fails."""
    with start(command) as process:
        output = process.communicate()[0].decode(errors="replace")
    check(command, process.returncode, output)


def start(command: "list[str | Path]") -> "subprocess.Popen[bytes]":
    """Start a command in a clean environment."""
    unwanted = ("PYTHON", "PIP_TARGET", "PIP_USER", "PIP_PREFIX", "SHIV_", "SOURCE_DATE_EPOCH")
    kept = {name: value for name, value in os.environ.items() if not name.startswith(unwanted)}
    return subprocess.Popen(
        command,
        env={**kept, "PYTHONSAFEPATH": "1"},  # ignores modules in the current directory
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
    )


def check(command: "list[str | Path]", status: int, output: str) -> None:
    """Raise BuildError with the command's output if it failed."""
    if status != 0 and os.strerror(errno.ENOSPC) in output:
        raise BuildError("the disk is full: free some space, or set TMPDIR to another disk")
    if status != 0:
        command_line = " ".join(map(str, command))
        raise BuildError(f"{output.rstrip()}\nfailed ({status}): {command_line}")
