"""Backups and etcd snapshots in gzip and zip files."""

import gzip
import io
import zipfile

import pytest

from anchor.backup.file_format import MAGIC
from anchor.backup.locations import age
from anchor.cli.archive import unpacking
from anchor.cli.archive.backup_file import open_backup
from anchor.storage import StorageError
from tests.support.backup.location_keys import new_identity

CONTENT = MAGIC + bytes(3 << 20)


def zipped(content, names=("snapshots/etcd-snapshot-node-1767225600",)):
    with zipfile.ZipFile(packed := io.BytesIO(), "w", zipfile.ZIP_DEFLATED) as archive:
        archive.mkdir("snapshots")
        for name in names:
            archive.writestr(name, content)
    return packed.getvalue()


def read(tmp_path, packed, identity=None):
    (tmp_path / "file").write_bytes(packed)
    with open_backup(
        tmp_path / "file", age.load_identities(identity) if identity else ()
    ) as stream:
        return stream.read()


@pytest.mark.costly
@pytest.mark.parametrize("pack", [gzip.compress, zipped])
def test_content_is_read_from_a_file_from_s3_and_when_encrypted(tmp_path, mock_s3, pack):
    assert read(tmp_path, pack(CONTENT)) == CONTENT
    mock_s3.objects["file"] = pack(CONTENT)
    with open_backup("s3://bucket/file", ()) as stream:
        assert stream.seekable()  # as an etcd snapshot must be
        assert stream.read() == CONTENT
    recipients = [new_identity(key := tmp_path / "key")]
    assert read(tmp_path, b"".join(age.encrypt([pack(CONTENT)], recipients)), key) == CONTENT
    assert read(tmp_path, pack(b"".join(age.encrypt([CONTENT], recipients))), key) == CONTENT


@pytest.mark.parametrize("pack", [gzip.compress, zipped])
def test_size_is_limited_and_damage_is_named(tmp_path, monkeypatch, pack):
    with pytest.raises(StorageError, match="cannot be unpacked"):
        read(tmp_path, pack(CONTENT)[:-30])
    monkeypatch.setattr(unpacking, "MAX_UNPACKED_BYTES", 2 << 20)
    with pytest.raises(StorageError, match=r"unpacks to more than 2\.0 MiB"):
        read(tmp_path, pack(CONTENT))
    assert len(read(tmp_path, pack(bytes(3 << 20)))) == 1 << 20  # enough to reject it


def test_zip_file_must_hold_one_file(tmp_path):
    with pytest.raises(StorageError, match="holds 2 files"):
        read(tmp_path, zipped(b"", ("a", "b")))
