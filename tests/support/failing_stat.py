"""Makes the status of a file unreadable, as a failing disk or a stale mount does."""

import os


def fail_stat(monkeypatch, name, code):
    """Let ``os.stat`` fail with this error number for every file with this name."""
    real_stat = os.stat

    def stat(path, **options):
        if str(path).endswith(f"/{name}"):
            raise OSError(code, os.strerror(code), str(path))
        return real_stat(path, **options)

    monkeypatch.setattr(os, "stat", stat)
