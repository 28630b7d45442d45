"""The completion scripts, in the real shells."""

import os
import pty
import re
import select
import subprocess

import pytest

from anchor.cli.commands.installation.completion import all_commands
from anchor.cli.parse import parse_command_line
from tests.support.programs.debian import require_packages

# What is typed before the Tab key, and the resulting last word.
CASES = {
    "anchor wat": "watch",
    "./anchor.pyz member prom": "promote",
    "anchor --endpoints a:1 leader tr": "transfer",
    "anchor --id get --bootstrap-e": "--bootstrap-expect",
    "anchor put status --tt": "--ttl",
    "anchor delete --pre": "--prefix",
    "anchor lock l --lim": "--limit",
    "anchor export --prefix a --rev": "--revision",
    "anchor kv ex": "export",
    "anchor get k --consistency st": "stale",
    "anchor get k --consistency=st": "--consistency=stale",
    "anchor get k --ca some": "some-file",
    "anchor import f --format cs": "csv",
    "anchor export --format cs": "cs",
    "anchor export --format doc": "docker-env",
    "anchor sync k --format=ra": "--format=raw",
    "anchor sync k --to some": "some-file",
    "anchor revert k --to some": "some",
    "anchor log --archive some": "some-file",
    "anchor snapshot restore some": "some-file",
    "anchor snapshot info --skip": "--skip-hash-check",
    "anchor lock l -- cat some": "some-file",
    "anchor help guara": "guarantees",
    "anchor completion z": "zsh",
    "anchor get some": "some",
    "anchor status --tt": "--tt",
}


def plan(*arguments):
    return parse_command_line(arguments, {}, "anchor")


@pytest.mark.costly
@pytest.mark.parametrize("name", all_commands())
def test_the_offered_flags_are_accepted_and_include_those_in_the_help(name):
    flags = all_commands()[name].flags
    for flag in flags:
        words = (*name.split(), "x", flag.flag, *["1"] * (not flag.is_switch))
        errors = getattr(plan(*words), "lines", ())
        assert not re.search("unknown flag|not apply|: applies (only )?to|remove this", str(errors))
    if name not in {"", "help"}:
        listed = re.findall(r"^  (--[a-z-]+)", plan(*name.split(), "--help").text, re.MULTILINE)
        assert set(listed) <= {flag.flag for flag in flags}


@pytest.mark.parametrize("words", [(), ("tcsh",), ("bash", "zsh")])
def test_the_shell_must_be_known(words):
    assert plan("completion", *words).lines[0].endswith("use bash, zsh or fish")


@pytest.fixture
def environ(tmp_path):
    """The environment of a shell in ``tmp_path``, where anchor only prints its last argument."""
    for name in ("anchor", "anchor.pyz"):
        (tmp_path / name).write_text('#!/bin/sh\nfor last; do :; done; echo "<<$last>>"\n')
        (tmp_path / name).chmod(0o755)
    (tmp_path / "some-file").touch()
    for shell, name in {"bash": "bash", "zsh": "_anchor", "fish": "fish"}.items():
        (tmp_path / f"{name}.txt").write_text(plan("completion", shell).text)
    return {"HOME": str(tmp_path), "PATH": f"{tmp_path}:/usr/bin:/bin", "TERM": "dumb"}


def press_tab(command, setup, environ):
    """Type each case into an interactive shell, and return the completed words."""
    terminal, end = pty.openpty()

    def enter(line):
        os.write(terminal, f"{line}\n".encode())
        output = b""
        while b"ready> " not in output.rpartition(b"\n")[2] or b"\n" not in output:
            assert select.select([terminal], [], [], 60)[0], output
            output += os.read(terminal, 1 << 16)
        return output.decode()

    streams = dict.fromkeys(("stdin", "stdout", "stderr"), end)
    with subprocess.Popen(
        ["setsid", "--ctty", *command], cwd=environ["HOME"], env=environ, **streams
    ) as shell:
        os.close(end)
        try:
            enter(f"{setup}; PS1=rea'dy> '")
            return {line: re.findall("<<(.*)>>", enter(f"{line}\t"))[0] for line in CASES}
        finally:
            shell.kill()
            os.close(terminal)


@pytest.mark.system
def test_bash_completes(environ):
    setup = 'eval "$(cat bash.txt)"'
    assert press_tab(["bash", "--norc", "-i"], setup, environ) == CASES


@pytest.mark.system
@pytest.mark.parametrize("is_autoloaded", [False, True])
def test_zsh_completes(environ, tmp_path, is_autoloaded):
    root = require_packages("bookworm", "zsh", "zsh-common")
    (modules,) = root.glob("usr/lib/*/zsh/[0-9]*")
    functions = f"{root}/usr/share/zsh/functions/Completion{{,/Base,/Unix,/Zsh}}"
    (tmp_path / ".zshenv").write_text(f"module_path=({modules}); fpath=({functions})\n")
    setup = "autoload compinit; compinit -u -D"
    if is_autoloaded:
        (tmp_path / "_anchor.txt").rename(tmp_path / "_anchor")
        setup = f"fpath+=($HOME); {setup}"
    else:
        setup += '; eval "$(cat _anchor.txt)"'
    (tmp_path / ".zshrc").touch()
    assert press_tab([root / "bin/zsh", "-d", "-i"], setup, environ) == CASES


@pytest.mark.system
def test_fish_completes(environ, tmp_path):
    root = require_packages("bookworm", "fish", "fish-common", "libpcre2-32-0")
    (library,) = root.glob("usr/lib/*/libpcre2-32.so.0")
    script = (
        "source fish.txt; for line in $argv; echo (complete -C $line | string split -f1 \\t); end"
    )
    result = subprocess.run(
        [root / "usr/bin/fish", "--no-config", "-c", script, *CASES],
        cwd=tmp_path,
        env={**environ, "LD_LIBRARY_PATH": str(library.parent)},
        capture_output=True,
        text=True,
        check=True,
    )
    assert result.stderr == ""
    offered = zip(CASES, result.stdout.splitlines(), strict=True)
    assert {line: words or line.split()[-1] for line, words in offered} == CASES
