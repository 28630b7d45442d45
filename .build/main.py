"""The entry point of anchor.pyz: checks the interpreter and isolates it from other packages.

This file must parse in Python 2.7 and later; the code after it needs a supported version.
"""

import os
import sys

# Filled in by build_zipapp.py.
BUILT_FOR = {}

CS_GNU_LIBC_VERSION = 2  # Python 2 does not know the name
USE_WSL = "only the Python client runs on Windows; run this command in WSL"


def current_platform():
    """Describe the running interpreter and its host."""
    implementation = getattr(getattr(sys, "implementation", None), "name", "cpython")
    name = {"cpython": "CPython", "pypy": "PyPy"}.get(implementation, implementation)
    flags = getattr(sys, "abiflags", "").replace("m", "")  # "t" if it is free-threaded
    return {
        "name": name if sys.maxsize > 2**32 else "32-bit " + name,
        "python": "%d.%d%s" % (sys.version_info[0], sys.version_info[1], flags),
        "system": sys.platform.replace("linux2", "linux"),  # as Python 2 calls it
        "machine": os.uname()[4] if hasattr(os, "uname") else "",
        "glibc": glibc_version(),
    }


def glibc_version():
    """Return the version of glibc as two numbers, or () for another C library."""
    try:
        return tuple(map(int, os.confstr(CS_GNU_LIBC_VERSION).split()[1].split(".")[:2]))
    except (AttributeError, IndexError, OSError, ValueError):
        return ()


def is_supported(current):
    """Return whether the file runs on a platform."""
    return (
        current["name"] == "CPython"
        and current["python"] == BUILT_FOR["python"]
        and is_supported_host(current)
    )


def is_supported_host(current):
    """Return whether the file would run on a platform with another Python."""
    return (
        current["system"] == BUILT_FOR["system"]
        and current["machine"] in BUILT_FOR["machines"]
        and (current["system"] != "linux" or current["glibc"] >= BUILT_FOR["glibc"])
    )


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


def start_runtime(name, current):
    """Continue on a standalone file's own interpreter, whose directory has this name."""
    if os.path.basename(os.path.dirname(sys.executable or "")) != name:
        os.execv("/bin/sh", ["sh"] + sys.argv)  # runs header.sh
    if not is_supported(current):  # header.sh has checked all but the version
        versions = BUILT_FOR["glibc"] + current["glibc"]
        needs = "needs glibc %d.%d or later; this is glibc %d.%d" % versions
        sys.exit("%s %s; use another host, or the container image" % (sys.argv[0], needs))
    import anchor_runtime

    anchor_runtime.start()


def main():
    """Check the interpreter, then run launcher.py."""
    if sys.platform == "win32":
        sys.exit("anchor: " + USE_WSL)
    runtime = BUILT_FOR.get("runtime")
    current = current_platform()
    if runtime:
        start_runtime(runtime, current)
    elif not is_supported(current):
        import search

        search.switch_interpreter(current)
    reset_sigint()
    isolate()
    import launcher

    launcher.launch(sys.argv[0])


if __name__ == "__main__":
    main()
