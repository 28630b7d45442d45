"""A long-running ``exec`` or ``sync`` decrypts each ciphertext once."""

from unittest.mock import Mock

import pyrage
import pytest

from anchor.agent.delivery.file_target import FileTarget
from anchor.agent.delivery.source import Input
from anchor.agent.delivery.target import DeliveryError
from anchor.cli.commands.configure import exec as exec_command
from anchor.client.encryption import encrypt
from tests.support.backup.location_keys import new_identity
from tests.support.cli.parse import plan


def sync_renderer(identity, _monkeypatch):
    target = FileTarget(
        journal=Mock(), render=lambda keys: keys.keys, check="", command=Mock(), timeout_seconds=1,
        allows_empty=False, supervisor=Mock(), reporter=Mock(), identity=identity,
    )  # fmt: skip
    return target._content_for


def exec_renderer(identity, monkeypatch):
    monkeypatch.setattr(exec_command, "supervision", Mock())
    monkeypatch.setattr(exec_command, "ProcessTarget", target := Mock(side_effect=InterruptedError))
    request = plan(f"exec app/ --restart --identity {identity} -- true")
    with pytest.raises(InterruptedError):
        exec_command._supervise(Mock(), request, [b"app/"], None, Mock())
    return target.call_args.args[1]


@pytest.mark.parametrize("renderer", [sync_renderer, exec_renderer])
def test_only_new_ciphertext_is_decrypted(renderer, tmp_path, monkeypatch):
    public = new_identity(tmp_path / "key")
    render, fixed = renderer(tmp_path / "key", monkeypatch), encrypt(b"fixed", [public])
    monkeypatch.setattr(pyrage, "decrypt_io", decrypt := Mock(wraps=pyrage.decrypt_io))
    versions = [
        Input(number, {b"app/": {b"a": fixed, b"b": encrypt(b"%d" % number, [public])}})
        for number in range(5)
    ]

    def count_for(*numbers):
        decrypt.reset_mock()
        for number in numbers:
            assert list(render(versions[number]).values()) == [b"fixed", b"%d" % number]
        return decrypt.call_count

    assert count_for(0, 0, 0) == 2
    assert count_for(1, 0, 1, 1, 1, 1, 0) == 1  # as while a rollout holds the earlier keys
    assert count_for(2, 3, 4) == 3
    assert count_for(0) == 1  # Old secrets do not pile up in memory.
    (tmp_path / "key").unlink()
    new_identity(tmp_path / "key")
    with pytest.raises(DeliveryError, match="not encrypted for"):  # as the next start would
        render(versions[0])
