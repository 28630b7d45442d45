"""The verification finds damage wherever RocksDB would later stumble over it."""

from collections import deque
from contextlib import closing
from random import Random

import pytest

from anchor.fsm.store import ChangesWithGaps
from anchor.storage import CorruptionError, RocksState
from anchor.storage.hard_links import TableLinker
from anchor.storage.state.checksums import verify_in_steps
from tests.support.storage.builders import with_protocol


@pytest.fixture
def checkpoint(tmp_path):
    """A state with a compressed index, a blob file, and a deleted range that reads skip."""
    rng = Random(1)
    with closing(RocksState(tmp_path / "state", create=True)) as state:
        state.write(with_protocol(7) | {b"z": rng.randbytes(5000)})
        keys = [b"h%03d%b%d" % (n // 10, bytes(300), n) for n in range(500)]
        state.write({key: rng.randbytes(rng.randrange(300)) for key in keys})
        state.flush()
        deletion = ChangesWithGaps()
        deletion.gaps.append((b"h010", b"h040"))
        state.write(deletion)
        state.flush()
        state.checkpoint(tmp_path / "copy", TableLinker(lambda: 0, deque()))
    return tmp_path / "copy"


def test_a_sound_state_passes_and_is_unchanged(checkpoint):
    before = {path: path.read_bytes() for path in checkpoint.iterdir()}
    list(verify_in_steps(checkpoint))
    assert before == {path: path.read_bytes() for path in before}


@pytest.mark.costly
@pytest.mark.parametrize("pattern", ["*.sst", "*.blob", "MANIFEST-*"])
def test_a_flipped_bit_is_found(checkpoint, pattern):
    path = min(checkpoint.glob(pattern))
    content = path.read_bytes()
    for offset in range(0, len(content) - 53, len(content) // 40):  # A footer has unused bytes.
        damaged = bytearray(content)
        damaged[offset] ^= 1
        path.write_bytes(damaged)
        with pytest.raises(CorruptionError):
            list(verify_in_steps(checkpoint))


@pytest.mark.parametrize("pattern", ["*.sst", "*.blob", "MANIFEST-*"])
def test_an_empty_or_missing_file_is_found(checkpoint, pattern):
    path = min(checkpoint.glob(pattern))
    for damage in (lambda: path.write_bytes(b""), path.unlink):
        damage()
        with pytest.raises(CorruptionError):
            list(verify_in_steps(checkpoint))
