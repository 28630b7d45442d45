"""Records which values a node reads from RocksDB."""

from functools import partial

from anchor.storage import rocks


def record_value_reads(monkeypatch, stored_prefix):
    """Return a list that receives each stored key with this prefix whose record a scan reads."""
    keys = []

    def recording(iterate, *arguments):
        for key, record in iterate(*arguments):
            if key.startswith(stored_prefix):
                keys.append(key)
            yield key, record

    monkeypatch.setattr(rocks, "iterate", partial(recording, rocks.iterate))
    monkeypatch.setattr(rocks, "scan", partial(recording, rocks.scan))
    return keys
