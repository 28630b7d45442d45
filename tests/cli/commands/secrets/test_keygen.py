"""``keygen`` keeps its file out of Git, and makes it durable."""

import os
import random
import subprocess

import pytest

from anchor.cli.commands.secrets import keygen
from tests.support.cli.processes import environment, run

pytestmark = pytest.mark.system


def git(directory, *words):
    command = ["git", "-c", "user.name=ann", "-c", "user.email=ann@example.com", *words]
    variables = environment(GIT_CONFIG_GLOBAL="/dev/null")
    return subprocess.check_output(command, cwd=directory, env=variables)


def addable(directory):
    """Return the new files that ``git add .`` would stage."""
    names = git(directory, "ls-files", "-z", "--others", "--exclude-standard")
    return set(os.fsdecode(names).split("\0")[:-1])


@pytest.fixture
def repository(tmp_path):
    git(tmp_path, "init", "--template=", "main")  # without the directory info
    git(tmp_path / "main", "commit", "--allow-empty", "-m", "Start")
    return tmp_path / "main"


def test_git_skips_exactly_the_keys_whatever_their_names(repository):
    choices = random.Random(1)
    names = {"".join(choices.choices("ab*?[]!#\\ ä-", k=choices.randint(1, 3))) for _ in range(150)}
    keys = set(choices.sample(sorted(names), len(names) // 2))
    (repository / "d[1]").mkdir()
    for name in sorted(keys | {"d[1]/key", "line\nbreak\r"}):
        assert keygen.run(keygen.RunKeygen(repository / name)) == 0
    others = (names - keys) | {f"d[1]/{name}" for name in names} | {"line"}
    for name in others:
        (repository / name).touch()
    assert addable(repository) == others


@pytest.mark.parametrize(
    "setup", ["worktree add ../other", "init --separate-git-dir=../store ../other", "init ../other"]
)
def test_the_repository_is_found_without_git_and_through_a_link(repository, tmp_path, setup):
    git(repository, *setup.split())
    (directory := tmp_path / "other/keys").mkdir()
    (tmp_path / "link").symlink_to(directory)
    done = run("keygen", "link/my.key", cwd=tmp_path, PATH="/nonexistent")
    assert (done.returncode, done.stderr) == (0, b"")
    assert ((directory / "my.key").exists(), addable(tmp_path / "other")) == (True, set())


def test_earlier_patterns_stay_and_an_existing_file_is_not_excluded(repository):
    (repository / ".git/info").mkdir()
    (repository / ".git/info/exclude").write_text("*.log")
    for name in "a.log", "notes":
        (repository / name).touch()
    assert [keygen.run(keygen.RunKeygen(repository / each)) for each in ("key", "notes")] == [0, 1]
    assert addable(repository) == {"notes"}


def test_a_repository_that_cannot_be_changed_does_not_cost_the_key(repository):
    (repository / ".git/info/exclude").mkdir(parents=True)
    done = run("keygen", "key", cwd=repository)
    assert (done.returncode, done.stdout[:4]) == (0, b"age1")
    assert b"add it to .gitignore" in done.stderr


def test_the_key_and_its_path_are_durable_before_the_recipient_appears(
    tmp_path, monkeypatch, capsys
):
    (directory := tmp_path / "new").mkdir()
    synced, fsync = set(), os.fsync

    def record(file):
        assert not capsys.readouterr().out
        synced.add(os.fstat(file).st_ino)
        fsync(file)

    monkeypatch.setattr(os, "fsync", record)
    assert keygen.run(keygen.RunKeygen(directory / "key")) == 0
    assert synced >= {each.stat().st_ino for each in (directory / "key", directory, tmp_path)}
