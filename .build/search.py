"""Looks for a Python that can run anchor.pyz, or explains why this host cannot.

The build uses the same search, so only the functions for anchor.pyz import its ``__main__``.
This file must parse in Python 2.7 and later. Where ``python3`` is another version, every command
loads it, so modules are imported only when they are needed.
"""

import os
import sys

# Run by another interpreter with the archive as its argument. Prints the interpreter's own path,
# without any shim or wrapper, if the file runs on it.
PROBE = """
import os, sys, zipimport
names = {"__name__": "probe"}
exec(zipimport.zipimporter(sys.argv[1]).get_source("__main__"), names)
if names["is_supported"](names["current_platform"]()):
    os.write(1, os.fsencode(sys.executable))
"""
PROBE_SECONDS = 20
# An -X option that marks the second interpreter, so that it never starts a third.
SWITCHED = "anchor_switched"
# An -X option that marks an interpreter that was chosen by its name alone, and may still search.
GUESSED = "anchor_guessed"


def complaint(current):
    """Return one line with what the file needs, what this host has, and what to do."""
    from __main__ import BUILT_FOR, is_supported_host

    version, machines = BUILT_FOR["python"], BUILT_FOR["machines"]
    needs = "CPython %s on %s %s" % (version, BUILT_FOR["system"], " or ".join(machines))
    has = "%(name)s %(python)s on %(system)s %(machine)s" % current
    if BUILT_FOR["system"] == "linux":
        needs += " with glibc %d.%d or later" % BUILT_FOR["glibc"]
    if current["glibc"]:
        has += " with glibc %d.%d" % current["glibc"]
    elif current["system"] == "linux":
        has += " with musl or another C library"
    if is_supported_host(current):
        advice = "found no such Python: install python" + version
        if current["system"] == "linux":
            advice += ", or use a file from build_zipapp.py --standalone, which needs none"
    elif current["system"] == "linux" and is_supported_host(dict(current, machine=machines[0])):
        advice = "build_zipapp.py --arch builds it for x86_64, aarch64 or all"
    else:
        advice = "use another host, or the container image"
    return "%s needs %s; this is %s; %s" % (os.path.basename(sys.argv[0]), needs, has, advice)


def candidates(version):
    """Yield the programs that may be a supported Python: on the PATH, then pyenv's and uv's."""
    name = "python" + version
    for directory in os.environ.get("PATH", os.defpath).split(os.pathsep):
        if os.path.isabs(directory):
            yield os.path.join(directory, name)
    import glob

    setting, home = os.environ.get, os.environ.get("HOME", "")
    pyenv = setting("PYENV_ROOT") or os.path.join(home, ".pyenv")
    data = setting("XDG_DATA_HOME") or os.path.join(home, ".local", "share")
    uv = setting("UV_PYTHON_INSTALL_DIR") or os.path.join(data, "uv", "python")
    for directory in filter(os.path.isabs, [os.path.join(pyenv, "versions"), uv]):
        found = glob.glob(os.path.join(directory, "*", "bin", name))
        for path in sorted(filter(os.path.exists, found), key=os.path.getmtime, reverse=True):
            if os.stat(path).st_uid in (0, os.geteuid()):  # sudo may keep another user's HOME
                yield path


def probe(program, code, argument):
    """Return the interpreter that a program starts if ``code`` prints its path, or else None.

    The name proves nothing: pyenv has a shim for each version, but only the selected ones work.
    """
    import select
    import subprocess

    command = [program, "-I", "-S", "-c", code, argument]
    with open(os.devnull, "r+b") as null:
        try:
            process = subprocess.Popen(command, stdin=null, stdout=subprocess.PIPE, stderr=null)
        except OSError:
            return None
    with process.stdout as pipe:
        has_answered = select.select([pipe], [], [], PROBE_SECONDS)[0]
        python = os.read(pipe.fileno(), 4096) if has_answered else b""
    process.kill()
    process.wait()
    return python if os.path.isfile(python) and os.access(python, os.X_OK) else None


def find(version, code, argument):
    """Return the first interpreter of this version in which ``code`` prints its path, or None."""
    for program in filter(os.path.isfile, candidates(version)):
        python = probe(program, code, argument)
        if python:
            return python
    return None


def has_option(name):
    """Return whether this interpreter was started with an -X option."""
    return name in getattr(sys, "_xoptions", {})


def restart(python, option):
    """Re-execute anchor.pyz under an interpreter."""
    os.execv(python, [python, "-I", "-S", "-X", option] + sys.argv)


def guess_interpreter(version):
    """Re-execute anchor.pyz under the first real executable of this version, if there is one.

    That saves the probe, which is a third interpreter. A shim is a script, or a link to a program
    with another name. If the guess is wrong, as for a free-threaded build, that Python searches.
    """
    for program in filter(os.path.isfile, candidates(version)):
        if os.path.basename(os.path.realpath(program)) != "python" + version:
            continue
        try:
            with open(program, "rb") as file:
                if file.read(4) == b"\x7fELF":
                    restart(program, GUESSED)
        except (IOError, OSError):
            pass


def switch_interpreter(current):
    """Re-execute anchor.pyz under a supported interpreter, or exit with one line."""
    from __main__ import BUILT_FOR, is_supported_host

    if is_supported_host(current) and not has_option(SWITCHED):
        if not has_option(GUESSED):
            guess_interpreter(BUILT_FOR["python"])
        python = find(BUILT_FOR["python"], PROBE, sys.argv[0])
        if python:
            restart(python, SWITCHED)
    sys.exit(complaint(current))
