"""The entry point of anchor.pyz: checks the interpreter and isolates it from installed packages.

This file must parse in Python 2.7 and later; the code after it needs the right version.
"""

import os
import sys

# Filled in by build_zipapp.py.
BUILT_FOR = {}
SUPPORTED = ""


def current_platform():
    """Describe the running interpreter in the format of BUILT_FOR."""
    implementation = getattr(sys, "implementation", None)
    return {
        "python": list(sys.version_info[:2]),
        "name": getattr(implementation, "name", "cpython"),
        "flags": getattr(sys, "abiflags", ""),
        "system": sys.platform,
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


def check():
    """Exit with a one-line error unless the interpreter and platform match the build."""
    if current_platform() == BUILT_FOR:
        return
    words = (
        os.path.basename(sys.argv[0]),
        describe(BUILT_FOR),
        describe(current_platform()),
        SUPPORTED,
    )
    sys.stderr.write("this %s is built for %s; you run %s; it can be built for %s\n" % words)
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
    check()
    reset_sigint()
    isolate()
    import launcher

    launcher.launch(sys.argv[0])


if __name__ == "__main__":
    main()
