"""``sync`` writes no secret into an existing file that every user can read."""

import stat
from functools import partial
from itertools import product
from unittest.mock import Mock

import pytest

from anchor.agent.delivery.file_target import FileTarget
from anchor.agent.delivery.files import Destination, render
from anchor.agent.delivery.journal import Journal
from anchor.agent.delivery.source import Input
from anchor.agent.delivery.target import DeliveryError
from anchor.agent.delivery.templates.template import Template
from anchor.agent.runner.command import Command
from anchor.client.encryption import encrypt
from anchor.formats.writers import FORMATS
from tests.support.backup.location_keys import new_identity

SECRET = b'"hunter2"'


class Host:
    """A directory with an identity, and the keys ``password``, which is encrypted, and ``pool``."""

    def __init__(self, directory):
        self.directory, self.path = directory, directory / "out"
        stored = encrypt(SECRET, [new_identity(directory / "key")])
        self.prefixes = {b"app/": {b"password": stored, b"pool": b"10"}}

    def create(self, mode, name=""):
        path = self.path / name
        path.parent.mkdir(exist_ok=True)
        path.write_text("old")
        path.chmod(mode)
        return path

    def template(self, text):
        (self.directory / "template").write_text(text)
        return Template(self.directory / "template", print).render

    def sync(self, renderer, mode=None):
        destination = Destination(self.path, mode, is_directory=self.path.is_dir())
        target = FileTarget(
            journal=Journal(destination), render=renderer, check="", command=Command((), {}),
            timeout_seconds=1, allows_empty=False, supervisor=Mock(), reporter=Mock(),
            identity=self.directory / "key",
        )  # fmt: skip
        if change := target.change_for(Input(1, self.prefixes)):
            change()


@pytest.fixture
def host(tmp_path):
    return Host(tmp_path)


rejected = partial(pytest.raises, DeliveryError, match="every user could read a decrypted secret")


@pytest.mark.parametrize("kind", FORMATS)
def test_only_a_world_readable_mode_allows_a_world_readable_file(host, kind):
    modes = 0o600, 0o640, 0o660, 0o644, 0o604, 0o444
    for present, wanted, typed in product(modes, (None, *modes), (False, True)):
        (host.path / "password" if kind == "dir" else host.path).unlink(missing_ok=True)
        file = host.create(present, "password" if kind == "dir" else "")
        sync = partial(host.sync, partial(render, kind, typed=typed), wanted)
        if present & stat.S_IROTH and not (wanted and wanted & stat.S_IROTH):
            with rejected():
                sync()
            assert file.read_text() == "old"
        else:
            sync()
            assert file.read_text() != "old"
        assert stat.S_IMODE(file.stat().st_mode) == present


@pytest.mark.parametrize(
    "expression",
    [
        "keys.password",
        "keys.password[2:5] | upper",
        "keys.password.split('t')[1][1]",
        "keys | list",
    ],
)
def test_a_template_is_judged_by_its_output(host, expression):
    file, renderer = host.create(0o644), host.template(f"{{{{ {expression} }}}}")
    if "password" in expression:
        with rejected():
            host.sync(renderer)
    else:
        host.sync(renderer)
    assert (file.read_text() == "old") == ("password" in expression)


def test_a_template_that_fails_without_the_secret_is_rejected(host):
    host.create(0o644)
    with rejected():
        host.sync(host.template("{{ keys.password.split('2')[1] }}"))


def test_only_a_directorys_files_with_secrets_must_be_private(host):
    pool, password = host.create(0o644, "pool"), host.create(0o644, "password")
    with rejected() as caught:
        host.sync(partial(render, "dir"))
    assert (f"in {password}, so" in str(caught.value), pool.read_text()) == (True, "old")
    password.unlink()
    host.sync(partial(render, "dir"))
    assert (pool.read_bytes(), password.read_bytes()) == (b"10", SECRET)


def test_a_secret_that_a_later_prefix_overrides_does_not_count(host):
    file = host.create(0o644)
    host.prefixes[b"host/"] = {b"password": b"none"}
    host.sync(partial(render, "env"))
    assert "none" in file.read_text()


def test_the_mode_of_a_links_target_counts_for_a_raw_key(host):
    host.prefixes = {b"app/password\0": {b"": host.prefixes[b"app/"][b"password"]}}
    real = host.create(0o644).rename(host.directory / "real")
    host.path.symlink_to(real)
    with rejected():
        host.sync(lambda keys: keys.keys[b""])
    real.chmod(0o640)
    host.sync(lambda keys: keys.keys[b""])
    assert real.read_bytes() == SECRET


def test_a_file_that_has_the_secret_already_is_reported(host):
    host.sync(partial(render, "json"))
    host.path.chmod(0o644)
    with rejected():
        host.sync(partial(render, "json"))
