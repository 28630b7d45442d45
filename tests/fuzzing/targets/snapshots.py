"""Received snapshots whose checksums are valid although a file is damaged.

Checksums catch damage in transit. This covers a sender that checksums its own damaged or crafted
files, which RocksDB opens before anything has validated them.
"""

from __future__ import annotations

import json
import random
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import astuple
from pathlib import Path

from anchor.raft import HardState
from anchor.storage.snapshot_manifest import _checksum, describe_file
from tests.fuzzing.mutators.choices import Choices
from tests.fuzzing.support.opener import Opener
from tests.fuzzing.target import Target, require
from tests.fuzzing.targets.files import DAMAGE_BYTES, SEEDS, DamagedDirectories, Original
from tests.support.storage import builders
from tests.support.storage.builders import fill


class DamagedSnapshots(DamagedDirectories):
    """Installs snapshots, each with one damaged file."""

    def fuzz(self, data: bytes) -> set[str]:
        """Damage one file. Declared: a StorageError, during the install or a later read."""
        choices = Choices(data)
        damaged = choices.one_of(self.files)
        with self.copy(choices, damaged) as (description, work):
            _repair_manifest(work / damaged.parents[1])
            result = self.opener.open(work, install=True)
        require("failed" not in result, description, result.get("failed"))
        return {f"{description}: {result.get('kind', 'installed')}"}


@contextmanager
def open_target(_recorded: Path | None = None) -> Iterator[Target]:
    """Yield the target, with random seeds: any bytes describe some damage."""
    rng = random.Random(2)
    seeds = [rng.randbytes(DAMAGE_BYTES) for _ in range(SEEDS)]
    with tempfile.TemporaryDirectory() as name, closing(Opener()) as opener:
        path = _build_receiver(Path(name))
        received = DamagedSnapshots(Original(path, set(), []), Path(name) / "work", opener)
        received.files = [file for file in received.files if file.parts[0] == "snapshots"]
        received.files = [file for file in received.files if file.name != "manifest.json"]
        yield Target(received.fuzz, seeds, max_bytes=DAMAGE_BYTES)


def _build_receiver(root: Path) -> Path:
    """Build the directory of a new member that has received another node's snapshot."""
    with builders.opened(root / "sender") as directory:
        directory.bootstrap("c", builders.configuration())
        fill(directory, 2, 60)
        snapshot = directory.create_snapshot()
        with builders.opened(root / "d") as receiver:
            receiver.set_cluster_id("c")
            receiver.log.append([], HardState(9, None))
            receiver.log.sync()
            shutil.copytree(snapshot.path, receiver.path / "snapshots" / snapshot.path.name)
    return root / "d"


def _repair_manifest(snapshot: Path) -> None:
    """Update the manifest to match the current files."""
    fields = json.loads((snapshot / "manifest.json").read_bytes())
    files = [path for path in sorted((snapshot / "state").iterdir()) if path.is_file()]
    fields["files"] = [astuple(describe_file(path)) for path in files]
    del fields["checksum"]
    fields["checksum"] = _checksum(fields)
    (snapshot / "manifest.json").write_text(json.dumps(fields))
