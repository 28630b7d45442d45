"""Windows's CPython, from conda-forge, under Debian's Wine."""

import os
import platform
import shutil
import subprocess
import sysconfig
from functools import partial
from pathlib import Path

import pytest

from tests.platforms.support import LINUX_COMMANDS, assert_names_wsl, assert_passes, run
from tests.support.plugins.tiers import UNSUPPORTED
from tests.support.programs import conda, debian

pytestmark = [
    pytest.mark.extended,
    pytest.mark.skipif(platform.machine() != "x86_64", reason=f"{UNSUPPORTED}not x86-64"),
]


@pytest.fixture(scope="module")
def python(tmp_path_factory):
    packages = "wine64", "libwine", "libz-mingw-w64", "libunwind8"
    usr = debian.require_packages("bookworm", *packages).resolve() / "usr"
    windows = conda.require_package("python=3.14", platform="win-64").parent
    prefix = tmp_path_factory.mktemp("wine")
    (system := prefix / "drive_c/windows/system32").mkdir(parents=True)
    shutil.copy(usr / "x86_64-w64-mingw32/lib/zlib1.dll", system)
    variables = {
        "WINEPREFIX": prefix,
        "WINEDEBUG": "-all",
        "WINEDLLOVERRIDES": "mscoree,mshtml,winemenubuilder.exe=",  # no downloads and no menus
        "LD_LIBRARY_PATH": usr / "lib/x86_64-linux-gnu",
    }
    wine, server = usr / "lib/wine/wine64", usr / "lib/wine/wineserver64"
    control = partial(subprocess.check_call, env=os.environ | variables)
    control([server, "--persistent=60"])
    try:
        control([wine, "wineboot"])  # Its services would keep the pipes of a test open.
        yield partial(run, wine, windows / "python.exe", **variables)
    finally:
        control([server, "--kill"])  # only the processes of this prefix
        shutil.rmtree(prefix)


@pytest.fixture
def run_pytest(python, tmp_path):
    """Runs this environment's pytest, which is pure Python, with anchor's plugin."""
    command = ["-m", "pytest", "-panchor.testing.plugin", "-pno:cacheprovider", "--noconftest"]
    command.append(f"--confcutdir=Z:{tmp_path}")  # or it lists /tmp, whose entries come and go
    packages = sysconfig.get_path("purelib")
    return partial(python, *command, PYTHONPATH=packages, PYTEST_DISABLE_PLUGIN_AUTOLOAD="1")


def test_both_clients_work(python, server):
    url, variables = server
    assert_passes(*python("-m", "tests.platforms.smoke", url, **variables))


def test_waiting_for_sockets_in_the_default_loop(run_pytest, tmp_path):
    shutil.copy(Path(__file__).with_name("test_readiness.py"), tmp_path)
    assert_passes(*run_pytest(f"Z:{tmp_path}"))


@pytest.mark.parametrize("arguments", LINUX_COMMANDS, ids=" ".join)
def test_commands_name_wsl(python, arguments):
    assert_names_wsl(*python(*arguments))


def test_only_the_tests_that_need_a_node_fail(run_pytest, tmp_path):
    (tmp_path / "test_it.py").write_text("def test_a(): pass\ndef test_b(anchor_client): pass\n")
    _, output = run_pytest(f"Z:{tmp_path}")
    assert "1 passed, 1 error" in output, output
    assert "WSL" in output
