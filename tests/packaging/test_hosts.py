"""One built file works on the oldest glibc and on ARM64."""

import platform
import re
import shlex
import shutil
import subprocess

import pytest

from tests.support.cli.pty_terminal import Terminal
from tests.support.packaging.built_file import PYTHON, ROOT, back_up_to_s3, build, run, serve
from tests.support.plugins.tiers import UNSUPPORTED
from tests.support.ports import consecutive_ports
from tests.support.programs import debian
from tests.support.programs.conda import require_package

pytestmark = [pytest.mark.extended, pytest.mark.long]
on_x86 = pytest.mark.skipif(platform.machine() != "x86_64", reason=f"{UNSUPPORTED}x86-64")


def only_python(directory, *command):
    """Return the start of a command line whose PATH has nothing but this Python."""
    python = directory / "bin" / "python3"
    python.parent.mkdir()
    if command[1:]:  # The node's children are started as ``sys.executable``, which is the script.
        python.write_text(f'#!/bin/sh\nexec {shlex.join(map(str, command))} "$@"\n')
        python.chmod(0o755)
    else:
        python.symlink_to(*command)
    return "/usr/bin/env", f"PATH={python.parent}", f"SHIV_ROOT={directory}/cache"


def check_features(program, directory, s3):
    """Make certificates, serve, make an encrypted backup and draw the dashboard."""
    elsewhere = ("/usr/bin/env", f"XDG_CONFIG_HOME={directory}")
    run(*elsewhere, *program, "secure", "new", directory / "secure", "--node", "a=localhost")
    assert (directory / "secure" / "a" / "node.key").exists()
    serve(*program, directory=directory)
    back_up_to_s3(*program, s3=s3, directory=directory)
    node = ("--id=a", f"--port={consecutive_ports(1)}", f"--dir={directory}/a")
    with Terminal("--tui", *node, command=tuple(map(str, program))) as terminal:
        terminal.shows("a leads")


def test_the_plain_file_needs_only_python_on_the_path(plain, tmp_path, s3):
    check_features((*only_python(tmp_path, PYTHON), plain), tmp_path, s3)
    assert list(tmp_path.glob("cache/*-3.14"))


@on_x86
def test_the_plain_file_works_on_glibc_2_28(plain, tmp_path, s3):
    prefix = require_package("python=3.14", "libstdcxx", "sysroot_linux-64=2.28").parent
    (libraries,) = prefix.glob("x86_64-*/sysroot/lib64")
    # This loader cannot set argv[0], so a module tells Python what to start its children with.
    script = tmp_path / "bin" / "python3"
    start = (
        "import runpy, sys; sys.executable = sys.argv[1]; del sys.argv[:2]\n"
        "while sys.argv[0] in ('-I', '-S'): del sys.argv[0]\n"
        "if sys.argv[0] == '-c': exec(sys.argv.pop(1))\n"
        "else: runpy.run_path(sys.argv[0], run_name='__main__')"
    )
    loader = (libraries / "ld-linux-x86-64.so.2", "--library-path", f"{libraries}:{prefix}/lib")
    python = (prefix / "bin" / "python3.14", "-I", "-S", "-c", start, script)
    environment = only_python(tmp_path, *loader, *python)
    version = [script, "-c", "import os; print(os.confstr('CS_GNU_LIBC_VERSION'))"]
    assert subprocess.check_output(version) == b"glibc 2.28\n"
    check_features((*environment, plain), tmp_path, s3)


@on_x86
@pytest.mark.exclusive  # Other tests starve the emulated backup, which has a low priority.
def test_a_file_for_both_architectures_works_on_both(tmp_path, s3):
    qemu = debian.require_packages("bookworm", "qemu-user-static") / "usr/bin/qemu-aarch64-static"
    packages = ("python=3.14", "libstdcxx", "sysroot_linux-aarch64=2.28")
    prefix = require_package(*packages, platform="linux-aarch64").parent
    (sysroot,) = prefix.glob("aarch64-*/sysroot")
    file = tmp_path / "anchor.pyz"
    build(ROOT, file, PYTHON, "--arch", "all")
    serve(PYTHON, file, directory=tmp_path / "x86")
    emulator = (qemu, "-L", sysroot, "-0", tmp_path / "bin/python3")
    environment = only_python(tmp_path, *emulator, prefix / "bin" / "python3.14")
    (tmp_path / "pyvenv.cfg").write_text(f"home = {prefix}/bin\n")  # finds its standard library
    check_features((*environment, file), tmp_path, s3)
    assert list(tmp_path.glob("cache/*_aarch64-3.14"))


# Since Linux 6.7, a user namespace has its own table of emulators. The shell is not emulated, so
# its `uname` is replaced.
ON_ARM64 = r"""
qemu=$1 loader=$2 && shift 2
mount -t binfmt_misc none /proc/sys/fs/binfmt_misc
printf %s ":arm:M:18:\xb7\x00::$qemu:P" >/proc/sys/fs/binfmt_misc/register
mount -t overlay -o "lowerdir=$loader:/usr/lib" none /usr/lib
exec sh -c 'uname() { echo Linux aarch64; }; . "$0"' "$@"
"""


@on_x86
@pytest.mark.exclusive
def test_a_standalone_file_for_arm64_works_there_and_names_its_architecture(tmp_path, s3):
    if tuple(map(int, re.findall(r"\d+", platform.release())[:2])) < (6, 7):
        pytest.skip(f"{UNSUPPORTED}binfmt_misc in a user namespace")
    qemu = debian.require_packages("bookworm", "qemu-user-static") / "usr/bin/qemu-aarch64-static"
    prefix = require_package("sysroot_linux-aarch64=2.28", platform="linux-aarch64").parent
    (sysroot,) = prefix.glob("aarch64-*/sysroot")
    file, loader = tmp_path / "anchor.pyz", tmp_path / "loader"
    loader.mkdir()
    shutil.copy(sysroot / "lib64/ld-linux-aarch64.so.1", loader)
    build(ROOT, file, PYTHON, "--arch", "aarch64")
    environment = "env", f"SHIV_ROOT={tmp_path}/cache", f"QEMU_LD_PREFIX={sysroot}"
    here = subprocess.run([*environment, file], capture_output=True, text=True, check=False)
    assert re.fullmatch(r".* needs Linux aarch64 .* this is Linux x86_64.*--arch.*\n", here.stderr)
    emulation = "unshare", "--map-root-user", "--mount", "sh", "-ec", ON_ARM64, "sh", qemu, loader
    back_up_to_s3(*environment, *emulation, file, s3=s3, directory=tmp_path)
