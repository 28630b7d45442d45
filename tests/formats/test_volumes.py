"""Directories in the layout of Kubernetes' ConfigMaps, Secrets and projected volumes."""

import json
import shutil
from base64 import b64decode
from itertools import count

import pytest

from anchor.cli.importer.readers import read_directory
from anchor.formats import directory
from anchor.formats.text import ImportFormatError

OLD = {".env": "1", "db/host": "1", "db/port": "1", "gone": "1"}
NEW = {".env": "2", "db/host": "2", "db/user": "2", "new": "2"}
VERSIONS = count()


def publish(volume, files, *, finishes=True):
    """Update a volume in the kubelet's order of steps."""
    version = volume / f"..2025_01_31_12_00_00.{next(VERSIONS)}"
    for name, value in files.items():
        (version / name).parent.mkdir(parents=True, exist_ok=True)
        (version / name).write_text(value)
    (volume / "..data_tmp").symlink_to(version.name)
    (volume / "..data_tmp").replace(volume / "..data")
    if finishes:
        for path in list(volume.iterdir()):
            if path.name not in {"..data", version.name}:
                path.unlink() if path.is_symlink() else shutil.rmtree(path)
        for path in version.iterdir():
            (volume / path.name).symlink_to(f"..data/{path.name}")


def read(root):
    source = read_directory(root, 1 << 20)
    lines = [json.loads(line) for line in b"".join(source.chunks).splitlines()]
    files = {b64decode(each["key"]).decode(): b64decode(each["value"]).decode() for each in lines}
    assert (len(lines), source.findings.warnings) == (len(files), [])
    assert not source.findings.skipped_paths
    return files


def update_after_each_file(monkeypatch, volume, versions):
    encode = directory.binary_line

    def encode_and_update(key, value):
        if versions:
            publish(volume, versions.pop())
        return encode(key, value)

    monkeypatch.setattr(directory, "binary_line", encode_and_update)


def test_a_volume_and_its_copy_give_every_file_once(tmp_path):
    publish(tmp_path / "volume", OLD)
    assert read(tmp_path / "volume") == OLD
    assert read(shutil.copytree(tmp_path / "volume", tmp_path / "copy")) == OLD


def test_volumes_may_be_below_the_directory_and_in_each_other(tmp_path):
    publish(tmp_path / "app", {"a": "1"})
    publish(tmp_path / "app/secret", {"b": "2"})
    (tmp_path / "..plain").write_text("3")
    assert read(tmp_path) == {"app/a": "1", "app/secret/b": "2", "..plain": "3"}


def test_older_kubelets_link_each_file_of_a_subdirectory(tmp_path):
    publish(tmp_path, {"db/host": "1"}, finishes=False)
    (tmp_path / "db").mkdir()
    (tmp_path / "db/host").symlink_to("../..data/db/host")
    assert read(tmp_path) == {"db/host": "1"}


def test_an_unfinished_update_gives_the_new_version(tmp_path):
    publish(tmp_path, OLD)
    publish(tmp_path, NEW, finishes=False)
    assert read(tmp_path) == NEW


@pytest.mark.parametrize(
    ("name", "expected"), [(".", NEW), ("..data", NEW), ("db", {"host": "2", "user": "2"})]
)
def test_an_update_while_reading_gives_one_version(tmp_path, monkeypatch, name, expected):
    publish(tmp_path, OLD)
    update_after_each_file(monkeypatch, tmp_path, [NEW])
    assert read(tmp_path / name) == expected


def test_a_volume_that_keeps_changing_gives_no_key(tmp_path, monkeypatch):
    publish(tmp_path, OLD)
    update_after_each_file(monkeypatch, tmp_path, [NEW] * 100)
    with pytest.raises(ImportFormatError, match="changed each time"):
        next(read_directory(tmp_path, 1).chunks)


def test_a_data_link_out_of_the_directory_is_not_followed(tmp_path):
    publish(tmp_path / "other", OLD)
    (root := tmp_path / "root").mkdir()
    (root / "..data").symlink_to("../other/..data")
    source = read_directory(root, 1)
    assert (list(source.chunks), source.findings.skipped_paths) == ([], {b"..data"})
