"""The contents of the standalone file, and how its shell script unpacks the interpreter."""

import os
import re
import shutil
import subprocess
import zipfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.cli.namespaces import require_namespaces
from tests.support.packaging import smoke
from tests.support.packaging.built_file import copy_cache
from tests.support.packaging.contents import files_in
from tests.support.plugins.tiers import UNSUPPORTED
from tests.support.ports import free_ports
from tests.support.programs import debian

pytestmark = pytest.mark.system


@pytest.fixture(params=["dash", "bash", "busybox"])
def shell(request):
    """The command of each distribution's /bin/sh."""
    if request.param == "busybox":
        return [debian.require_packages("bookworm", "busybox-static") / "bin/busybox", "sh"]
    if not (path := shutil.which(request.param)):
        pytest.skip(f"{request.param} is not installed")
    return [path, "--posix"] if request.param == "bash" else [path]


@pytest.fixture(scope="module")
def script(standalone, tmp_path_factory):
    """A file that only prints its interpreter's path, which saves unpacking all else."""
    file = shutil.copy(standalone, tmp_path_factory.mktemp("a [file]") / "anchor.pyz")
    with zipfile.ZipFile(file, "a") as archive:
        for name in ("__main__.py", "__main__.pyc"):
            archive.filelist.remove(archive.NameToInfo.pop(name))
        program = "import anchor_runtime, sys; anchor_runtime.start(); print(sys.executable)"
        archive.writestr("__main__.py", program)
    return file


def run(*command, **variables):
    return subprocess.run(command, env=variables, capture_output=True, text=True, check=False)


def runtime_of(*command, **variables):
    result = run(*command, **variables)
    assert (result.returncode, result.stderr) == (0, "")
    return Path(result.stdout.removesuffix("\n")).parent


def after_mounting(options):
    """Return the start of a command line that has its own mount."""
    require_namespaces()
    return "unshare", "--map-root-user", "--mount", "sh", "-ec", f'mount {options}; exec "$@"', "sh"


def test_the_file_is_small_and_has_the_licences_but_no_path_of_a_build(standalone):
    assert standalone.stat().st_size <= 60_000_000
    files = dict(files_in(standalone))
    assert [name for name in files if b"_h_env_placehold" in files[name]] == []
    licensed = {name.split("/")[1] for name in files if name.startswith("licenses/")}
    assert {"python", "openssl", "ncurses", "libgcc", "libstdcxx", "libffi", "libzlib"} <= licensed


def test_the_directories_are_tried_in_the_documented_order(shell, script, tmp_path):
    below = {
        "SHIV_ROOT": "",
        "XDG_CACHE_HOME": "anchor",
        "HOME": ".cache/anchor",
        "CACHE_DIRECTORY": "",
        "TMPDIR": f"anchor-{os.geteuid()}",
    }
    variables = {name: tmp_path / f"Zoë's * {name}" for name in below}
    for name, suffix in below.items():
        assert runtime_of(*shell, script, **variables).parent == variables.pop(name) / suffix


def test_concurrent_first_starts_succeed_and_leave_no_partial_file(shell, script, tmp_path):
    with ThreadPoolExecutor(8) as pool:
        found = set(pool.map(lambda _: runtime_of(*shell, script, SHIV_ROOT=tmp_path), range(8)))
    assert found == set(tmp_path.iterdir())


def test_a_start_repairs_the_interpreter(shell, script, tmp_path):
    runtime = runtime_of(*shell, script, SHIV_ROOT=tmp_path)
    intact = {path: path.read_bytes() for path in runtime.glob("[!.]*")}
    for damage in (
        lambda: os.truncate(runtime / "python3", 0),  # A shell would run this without an error.
        lambda: (runtime / "zlib.so").write_bytes(bytes(len(intact[runtime / "zlib.so"]))),
        (runtime / "python3._pth").unlink,
    ):
        damage()
        assert runtime_of(*shell, script, SHIV_ROOT=tmp_path) == runtime
        assert {path: path.read_bytes() for path in intact} == intact


def test_the_interpreter_is_verified_after_a_boot_and_not_at_each_start(script, tmp_path):
    def verifies(*prefix):
        return "sha256sum" in run(*prefix, "sh", "-x", script, SHIV_ROOT=tmp_path).stderr

    (tmp_path / "boot").write_text("another\n")
    rebooted = after_mounting(f"--bind {tmp_path}/boot /proc/sys/kernel/random/boot_id")
    assert [verifies(), verifies(), verifies(*rebooted)] == [True, False, True]


@pytest.mark.parametrize("change", ["chown 12345", "chmod g+w", "chmod o+w"])
def test_an_interpreter_that_another_user_could_replace_is_ignored(change, shell, script, tmp_path):
    variables = {"SHIV_ROOT": tmp_path / "first", "CACHE_DIRECTORY": tmp_path / "second"}
    first = runtime_of(*shell, script, **variables).parent
    if run(*change.split(), first).returncode:
        pytest.skip(f"{UNSUPPORTED}changing a file's owner")
    assert runtime_of(*shell, script, **variables).parent == tmp_path / "second"


@pytest.mark.parametrize("options", ["noexec", "size=1m", "ro"])
def test_an_unusable_file_system_is_skipped(options, shell, script, tmp_path):
    (first := tmp_path / "first").mkdir()
    mounted = after_mounting(f"-t tmpfs -o {options},mode=700 none {first}")
    runtime = runtime_of(*mounted, *shell, script, SHIV_ROOT=first, CACHE_DIRECTORY=tmp_path)
    assert runtime.parent == tmp_path


def test_a_read_only_copy_is_used(shell, script, tmp_path):
    runtime = runtime_of(*shell, script, SHIV_ROOT=tmp_path)
    (runtime / ".verified").write_text("on the host that built an image\n")
    mounted = after_mounting(f"-o bind,ro {tmp_path} {tmp_path}")
    assert runtime_of(*mounted, *shell, script, SHIV_ROOT=tmp_path) == runtime


def test_a_truncated_file_asks_to_be_copied_again(script, tmp_path):
    os.truncate(file := shutil.copy(script, tmp_path), 30_000_000)
    result = run(file, SHIV_ROOT=tmp_path)
    assert (result.returncode, "copy it again" in result.stderr) == (1, True)


def test_a_host_without_glibc_gets_a_one_line_error(script, tmp_path):
    require_namespaces()
    shutil.copy(debian.require_packages("bookworm", "busybox-static") / "bin/busybox", tmp_path)
    shutil.copy(script, tmp_path)
    for name in ("bin", "dev", "proc"):
        (tmp_path / name).mkdir()
    assert run(tmp_path / "busybox", "--install", tmp_path / "bin").returncode == 0
    mounted = after_mounting(f"--rbind /proc {tmp_path}/proc")
    result = run(*mounted, tmp_path / "bin/chroot", tmp_path, "/anchor.pyz")
    assert result.returncode == 1
    assert re.fullmatch(r"anchor.pyz: needs .* glibc 2.28 .* has musl .*\n", result.stderr)


@pytest.fixture(scope="module")
def node(standalone, standalone_cache, tmp_path_factory):
    """The variables for the clients of a running node."""
    directory, (port, http_port) = tmp_path_factory.mktemp("node"), free_ports(2)
    flags = "--id=n", f"--port={port}", f"--http-port={http_port}", f"--dir={directory}/data"
    variables = {"HOME": str(directory), "ANCHOR_ENDPOINTS": f"127.0.0.1:{http_port}"}
    copy_cache(standalone_cache, directory / ".cache/anchor")
    with ExitStack() as cleanup:
        smoke.start(["env", "-i", f"HOME={directory}", standalone, *flags], directory, "n", cleanup)
        smoke.wait_for("a write", lambda: smoke.try_put(http_port, "app/key", b"value"))
        yield variables
    shutil.rmtree(directory)


@pytest.mark.parametrize("subcommand", [("exec", "app/"), ("lock", "job")], ids=["exec", "lock"])
def test_a_command_inherits_nothing_from_the_runtime(subcommand, shell, standalone, node):
    variables = node | {
        "spring.profiles-active": "a name that dash drops",
        "IFS": "A",
        "root": "a variable of the script,\nwith ü",
        "LARGE": "x" * 120_000,
        "LANG": "ja_JP.eucJP",
        "PATH": "/nowhere",
        "PYTHONHOME": "/another/python",
        "PYTHONINSPECT": "1",
    }

    def output_of(program, *arguments):
        command = *subcommand, "--", shutil.which(program), *arguments
        result = run(*shell, standalone, *command, **variables)
        assert result.returncode == 0, result.stderr
        return result.stdout

    received = dict(each.split("=", 1) for each in output_of("env", "-0").split("\0")[:-1])
    del received["KEY" if "exec" in subcommand else "ANCHOR_LOCK_TOKEN"]
    assert received == variables
    assert output_of("ls", "/proc/self/fd").split() == ["0", "1", "2", "3"]


def test_no_library_is_searched_in_the_cache(standalone, node):
    """Another user could recreate a deleted cache in /tmp."""
    result = run(standalone, "lock", "job", "--", "true", LD_DEBUG="libs", **node)
    searched = re.findall("trying file=(.*)", result.stderr)
    assert (result.returncode, bool(searched)) == (0, True)
    assert [path for path in searched if not path.startswith(("/lib", "/usr/lib"))] == []
