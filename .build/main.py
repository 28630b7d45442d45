"""The entry point of anchor.pyz: finds the right interpreter and isolates it from other packages.

This file must parse in Python 2.7 and later; the code after it needs the right version.
"""

import os
import sys

# Filled in by build_zipapp.py.
BUILT_FOR = {}
SUPPORTED = ""

# Run by another interpreter with the archive as its argument. Prints the interpreter's own path,
# without any shim or wrapper, if it matches the build.
PROBE = """
import os, sys, zipimport
names = {"__name__": "probe"}
exec(zipimport.zipimporter(sys.argv[1]).get_source("__main__"), names)
if names["current_platform"]() == names["BUILT_FOR"]:
    os.write(1, os.fsencode(sys.executable))
"""
PROBE_SECONDS = 20
# An -X option that marks the second interpreter, so that it never starts a third.
SWITCHED = "anchor_switched"


def current_platform():
    """Describe the running interpreter in the format of BUILT_FOR."""
    implementation = getattr(sys, "implementation", None)
    return {
        "python": list(sys.version_info[:2]),
        "name": getattr(implementation, "name", "cpython"),
        "flags": getattr(sys, "abiflags", ""),
        "system": sys.platform.replace("linux2", "linux"),  # as Python 2 calls it
        "machine": os.uname()[4] if hasattr(os, "uname") else "",
        "library": getattr(implementation, "_multiarch", ""),
    }


def describe(platform):
    """Format a platform, such as `CPython 3.11 on linux x86_64`."""
    name = {"cpython": "CPython", "pypy": "PyPy"}.get(platform["name"], platform["name"])
    words = "%s %s%s on %s %s" % (
        name,
        ".".join(map(str, platform["python"])),
        platform["flags"],
        platform["system"],
        platform["machine"],
    )
    library = platform["library"]
    return words if library in ("", platform["system"]) else "%s (%s)" % (words, library)


def candidates():
    """Yield the programs that may be the right interpreter: on the PATH, then pyenv's and uv's."""
    import glob

    version = "%d.%d" % tuple(BUILT_FOR["python"])
    name = "python" + version
    for directory in os.environ.get("PATH", os.defpath).split(os.pathsep):
        if os.path.isabs(directory):
            yield os.path.join(directory, name)
    setting, home = os.environ.get, os.environ.get("HOME", "")
    pyenv = setting("PYENV_ROOT") or os.path.join(home, ".pyenv")
    data = setting("XDG_DATA_HOME") or os.path.join(home, ".local", "share")
    uv = setting("UV_PYTHON_INSTALL_DIR") or os.path.join(data, "uv", "python")
    for directory in filter(os.path.isabs, [os.path.join(pyenv, "versions"), uv]):
        found = glob.glob(os.path.join(directory, "*", "bin", name))
        for path in sorted(filter(os.path.exists, found), key=os.path.getmtime, reverse=True):
            if os.stat(path).st_uid in (0, os.geteuid()):  # sudo may keep another user's HOME
                yield path


def probe(program):
    """Return the interpreter that a program starts if it matches the build, or else None.

    The name proves nothing: pyenv has a shim for each version, but only the selected ones work.
    """
    import select
    import subprocess

    command = [program, "-I", "-S", "-c", PROBE, sys.argv[0]]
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


def switch_interpreter():
    """Re-execute under the interpreter that the file is built for, or exit with one line."""
    current = current_platform()
    advice = "it can be built for " + SUPPORTED
    if all(current[part] == BUILT_FOR[part] for part in ("system", "machine")):
        if SWITCHED not in getattr(sys, "_xoptions", {}):
            for program in filter(os.path.isfile, candidates()):
                python = probe(program)
                if python:
                    os.execv(python, [python, "-I", "-S", "-X", SWITCHED] + sys.argv)
        name = "python%d.%d" % tuple(BUILT_FOR["python"])
        advice = "found no matching %s: install it, or rebuild the file; %s" % (name, advice)
    words = (os.path.basename(sys.argv[0]), describe(BUILT_FOR), describe(current), advice)
    sys.stderr.write("this %s is built for %s; you run %s; %s\n" % words)
    sys.exit(1)


def isolate():
    """Re-execute Python in isolated mode, unless it already runs that way.

    The archive contains all dependencies. Packages from PYTHONPATH, site-packages or a .pth file
    could only shadow them.
    """
    if not (sys.flags.isolated and sys.flags.no_site):
        # sys.executable is empty if Python cannot resolve its own argv[0].
        python = sys.executable or os.readlink("/proc/self/exe")
        os.execv(python, [python, "-I", "-S"] + sys.orig_argv[1:])


def reset_sigint():
    """Make Ctrl-C exit without a traceback until the program installs its own handler."""
    import _signal  # the public module takes longer to load

    is_default = _signal.getsignal(_signal.SIGINT) is _signal.default_int_handler
    if is_default and os.getpid() != 1:  # PID 1 would ignore the default action
        _signal.signal(_signal.SIGINT, _signal.SIG_DFL)


def main():
    """Check the interpreter, then run launcher.py."""
    if current_platform() != BUILT_FOR:
        switch_interpreter()
    reset_sigint()
    isolate()
    import launcher

    launcher.launch(sys.argv[0])


if __name__ == "__main__":
    main()
