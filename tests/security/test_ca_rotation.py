"""The files of a rotation of the CA, also after an interruption."""

import itertools
import os
import shutil
import ssl
from contextlib import suppress

import pytest

from anchor.security import pki_directory
from anchor.security.ca_rotation import Rotation
from anchor.security.certificates import CertificateAuthority
from anchor.security.credentials import load
from anchor.security.expiry import certificates_in
from tests.support.security.pki import create_pki, files_in


def connects(client_directory, server_directory):
    """Return whether two nodes accept each other's certificates."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client, server = (load(files_in(d), d.name) for d in (client_directory, server_directory))
    sides = (
        client.to_nodes.wrap_bio(to_client, to_server),
        server.for_nodes.wrap_bio(to_server, to_client, server_side=True),
    )
    try:
        for side in sides * 2:
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()
    except ssl.SSLError:
        return False
    return True


def trusted_in(directory):
    return list(certificates_in((directory / "ca.crt").read_text()))


def advance(directory, steps=1):
    for _ in range(steps):
        Rotation(directory).take_next_step()


@pytest.fixture
def directory(tmp_path):
    return create_pki(tmp_path / "secure", "a", "b")


def test_only_the_files_of_consecutive_steps_accept_each_other(directory, tmp_path):
    states = []
    for step in range(4):
        states.append(shutil.copytree(directory, tmp_path / str(step)))
        advance(directory)
    for one, other in itertools.product(range(4), repeat=2):
        assert connects(states[one] / "a", states[other] / "b") == (abs(one - other) <= 1)


class PowerCut(BaseException):
    """Ends a step without any cleanup."""


@pytest.mark.parametrize("taken", [0, 1, 2])
def test_an_interrupted_step_is_harmless_and_can_be_repeated(
    directory, tmp_path, monkeypatch, taken
):
    (old,) = trusted_in(directory)
    advance(directory, taken)
    for renames in itertools.count():
        state = shutil.copytree(directory, tmp_path / str(renames))
        allowed = iter([os.replace] * renames)

        def replace(source, target, allowed=allowed):
            if (rename := next(allowed, None)) is None:
                raise PowerCut
            rename(source, target)

        with monkeypatch.context() as patch, suppress(PowerCut):
            patch.setattr(os, "replace", replace)
            advance(state)
            break
        assert connects(state / "a", state / "b")
        assert connects(state / "b", directory / "a")
        assert Rotation(state).steps_taken() == taken
        announced = set(trusted_in(state)) - {old}
        advance(state, 3 - taken)
        (new,) = trusted_in(state)
        assert announced <= {new}
        assert trusted_in(state / "a") == trusted_in(state / "b") == [new] != [old]
        assert connects(state / "a", state / "b")
        assert not any(path.is_symlink() or path.is_dir() for path in state.glob("*/*"))
        assert (state / "ca.key").read_text().count("BEGIN") == 1
    assert renames >= 4


@pytest.mark.parametrize("taken", [1, 2])
def test_nodes_can_be_added_and_renewed_during_a_rotation(directory, tmp_path, taken):
    advance(directory, taken - 1)
    previous = shutil.copytree(directory, tmp_path / "previous")
    advance(directory)
    pki_directory.add(directory, {"c": ()})
    pki_directory.renew(directory)
    added = shutil.copytree(directory / "c", tmp_path / "c")
    assert Rotation(directory).steps_taken() == taken
    assert connects(added, previous / "a")
    advance(directory)
    assert connects(added, directory / "a")


def test_a_directory_that_missed_the_first_steps_catches_up(directory, tmp_path):
    (directory / "b").rename(tmp_path / "b")
    advance(directory, 2)
    (tmp_path / "b").rename(directory / "b")
    signing = pki_directory.read_ca(directory).pair
    assert Rotation(directory).steps_taken() == 0
    advance(directory, 3)
    assert pki_directory.read_ca(directory).pair == signing
    assert connects(directory / "a", directory / "b")


def test_another_trusted_ca_stays_until_the_last_step(directory):
    with (directory / "a/ca.crt").open("ab") as file:
        file.write(CertificateAuthority.new().pair.certificate.rstrip())
    advance(directory, 2)
    assert [len(trusted_in(directory / name)) for name in "ab"] == [3, 2]
    advance(directory)
    assert trusted_in(directory / "a") == trusted_in(directory)


def test_a_damaged_key_file_is_not_overwritten(directory):
    advance(directory)
    key = directory / "ca.key"
    key.write_bytes(b"".join(pki_directory.keys_in(key.read_bytes())))
    with pytest.raises(pki_directory.PkiError, match="has two keys, but not"):
        Rotation(directory)
