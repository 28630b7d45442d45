"""Subcommands beside a file or directory that their user cannot read."""

import errno
import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from anchor.cli.commands.load_save import exports
from anchor.security import pki_directory


@pytest.mark.parametrize("change", [pki_directory.renew, pki_directory.replace_administrator])
def test_secure_skips_only_the_file_systems_own_directory(tmp_path, monkeypatch, change):
    pki_directory.create(tmp_path, {"a": ["localhost"], "b": ["localhost"]})
    (tmp_path / "lost+found").mkdir()
    unreadable, stat = {"lost+found"}, Path.stat

    def guarded(path, **options):
        if path.parent.name in unreadable:
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), path)
        return stat(path, **options)

    monkeypatch.setattr(Path, "stat", guarded)
    assert [each.name for each in change(tmp_path)] == ["a", "b"]
    unreadable.add("b")
    with pytest.raises(PermissionError):
        change(tmp_path)


def test_an_export_replaces_an_unreadable_file_but_does_not_empty_it(tmp_path, monkeypatch):
    (file := tmp_path / "keys.jsonl").write_text("unknown")
    monkeypatch.setattr(os, "access", lambda *_: False)
    exports._check_kind_of_file(str(file))
    with pytest.raises(OSError, match="--allow-empty"):
        exports._check_emptying(SimpleNamespace(switches=(), options={}), str(file), b"")
