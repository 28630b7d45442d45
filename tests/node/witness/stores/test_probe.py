"""The probe refuses servers that ignore conditions, or check them and write in two steps."""

from __future__ import annotations

import os
from concurrent.futures import ThreadPoolExecutor

import pytest

from anchor.node.witness.stores.directory import DirectoryBackend
from anchor.node.witness.stores.interface import UnsafeStorageError, WitnessError
from anchor.node.witness.stores.probing import probe_backend
from tests.node.witness.stores.support import backend
from tests.support.programs.http_server import FaultyS3
from tests.support.programs.seaweedfs import WRITER, use_environment

FAULTS = {
    "ignores If-None-Match": "it created a record that already existed",
    "ignores If-Match": "it accepted a write with an outdated tag",
    "races If-None-Match": "it accepted [234] concurrent writes with one condition",
    "races If-Match": "it accepted [234] concurrent writes with one condition",
    "rejects If-Match": "it rejected a write whose condition was met",
    "serves stale reads": "a read did not return the latest acknowledged write",
    "does not implement If-None-Match": "does not implement conditional writes",
    "does not implement If-Match": "does not implement conditional writes",
}


@pytest.fixture
def use_s3(serve, monkeypatch):
    def use(respond):
        use_environment(monkeypatch, {"AWS_ENDPOINT_URL": serve(respond).origin, **WRITER})
        return "s3://bucket/witness"

    return use


def test_the_same_server_passes_without_a_fault(use_s3):
    server = FaultyS3()
    probe_backend(backend(use_s3(server)))
    assert server.objects == {}


@pytest.mark.parametrize("fault", FAULTS)
def test_a_faulty_server_is_refused_and_left_clean(use_s3, fault):
    server = FaultyS3(fault)
    with pytest.raises(UnsafeStorageError, match=FAULTS[fault]):
        probe_backend(backend(use_s3(server)))
    assert server.objects == {}


@pytest.mark.system
def test_a_refusal_reaches_the_node_and_differs_from_an_outage(use_s3, store):
    server = FaultyS3("ignores If-Match")
    opened = store(use_s3(lambda request: server(request) if server else (403, {}, b"")))
    with pytest.raises(UnsafeStorageError, match="does not support atomic conditional writes"):
        opened.probe()
    server = None
    with pytest.raises(WitnessError, match="access is denied") as outage:
        opened.probe()
    assert not isinstance(outage.value, UnsafeStorageError)


def test_a_file_system_whose_rename_replaces_directories_is_refused(tmp_path, monkeypatch):
    rename = os.rename

    def replacing(source, target):
        if target.exists():
            rename(target, tmp_path / os.urandom(8).hex())
        rename(source, target)

    monkeypatch.setattr(os, "rename", replacing)
    with pytest.raises(UnsafeStorageError, match="it created a record that already existed"):
        probe_backend(backend(tmp_path))


def test_a_mount_that_changes_during_the_probe_is_not_called_unsafe(tmp_path, monkeypatch):
    for name in ("disk", "nas"):
        (tmp_path / name).mkdir()
    location, create = tmp_path / "location", DirectoryBackend.create
    location.symlink_to("disk")

    def create_then_mount(self, data):
        is_created = create(self, data)
        location.unlink()
        location.symlink_to("nas")
        monkeypatch.setattr(DirectoryBackend, "create", create)  # Later calls run concurrently.
        return is_created

    monkeypatch.setattr(DirectoryBackend, "create", create_then_mount)
    with pytest.raises(WitnessError, match="the mount changed during the probe") as failure:
        probe_backend(backend(location))
    assert not isinstance(failure.value, UnsafeStorageError)
    probe_backend(backend(location))


def test_probes_of_several_nodes_do_not_collide(tmp_path):
    with ThreadPoolExecutor(2) as pool:
        list(pool.map(probe_backend, [backend(tmp_path), backend(tmp_path)]))
    assert not any(tmp_path.iterdir())
