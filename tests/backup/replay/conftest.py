"""An archive and a temporary directory for each test."""

import tempfile

import pytest

from tests.support.backup.replay_archives import Archived


@pytest.fixture(autouse=True)
def scratch(tmp_path, monkeypatch):
    """The temporary directory, in which nothing may remain."""
    path = tmp_path / "scratch"
    path.mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(path))
    yield path
    assert not [*path.iterdir()]


@pytest.fixture
def path(tmp_path):
    return tmp_path / "archive"


@pytest.fixture
def old(path):
    """A cluster at revision 1, whose archive has just begun."""
    archived = Archived(path)
    archived.first_backup = archived.backup()
    return archived
