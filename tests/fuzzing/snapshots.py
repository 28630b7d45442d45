"""Received snapshots whose checksums are valid although a file is damaged.

Checksums catch damage in transit. This covers a sender that checksums its own damaged or crafted
files, which RocksDB opens before anything has validated them.
"""

from __future__ import annotations

import json
import random
import shutil
import tempfile
from contextlib import closing, contextmanager
from dataclasses import astuple
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.raft import HardState
from anchor.storage.snapshot_manifest import _checksum, describe_file
from tests.fuzzing.choices import Choices
from tests.fuzzing.files import DAMAGE_BYTES, SEEDS, Damaged, Victim
from tests.fuzzing.opener import Opener
from tests.fuzzing.target import Target, require
from tests.storage import building
from tests.storage.test_damage import fill

if TYPE_CHECKING:
    from collections.abc import Iterator


class Received(Damaged):
    """Installs snapshots, each with one damaged file."""

    def fuzz(self, given: bytes) -> set[str]:
        """Damage one file. Declared: a StorageError, during the install or a later read."""
        choices = Choices(given)
        damaged = choices.one_of(self.files)
        with self.copy(choices, damaged) as (where, work):
            _put_right(work / damaged.parents[1])
            answer = self.opener.open(work, install=True)
        require("failed" not in answer, where, answer.get("failed"))
        return {f"{where}: {answer.get('kind', 'installed')}"}


@contextmanager
def opened(_heard: Path | None = None) -> Iterator[Target]:
    """Yield the target, with random seeds: any bytes describe some damage."""
    rng = random.Random(2)
    seeds = [rng.randbytes(DAMAGE_BYTES) for _ in range(SEEDS)]
    with tempfile.TemporaryDirectory() as name, closing(Opener()) as opener:
        path = _built(Path(name))
        received = Received(Victim(path, set(), []), Path(name) / "work", opener)
        received.files = [found for found in received.files if found.parts[0] == "snapshots"]
        received.files = [found for found in received.files if found.name != "manifest.json"]
        yield Target(received.fuzz, seeds, bytes_max=DAMAGE_BYTES)


def _built(root: Path) -> Path:
    """Build the directory of a new member that has received another node's snapshot."""
    with building.opened(root / "sender") as directory:
        directory.bootstrap("c", building.configuration())
        fill(directory, 2, 60)
        snapshot = directory.create_snapshot()
        with building.opened(root / "d") as receiver:
            receiver.set_cluster_id("c")
            receiver.log.append([], HardState(9, None))
            receiver.log.sync()
            shutil.copytree(snapshot.path, receiver.path / "snapshots" / snapshot.path.name)
    return root / "d"


def _put_right(snapshot: Path) -> None:
    """Update the manifest to match the current files."""
    fields = json.loads((snapshot / "manifest.json").read_bytes())
    files = [path for path in sorted((snapshot / "state").iterdir()) if path.is_file()]
    fields["files"] = [astuple(describe_file(path)) for path in files]
    del fields["checksum"]
    fields["checksum"] = _checksum(fields)
    (snapshot / "manifest.json").write_text(json.dumps(fields))
