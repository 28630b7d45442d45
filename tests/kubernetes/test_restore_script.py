"""The arguments of ``restore.sh`` and its question, with a stand-in for kubectl."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from tests.kubernetes.rendering import CHART

pytestmark = pytest.mark.system

WARNING = "warning: if an intruder may have made any of them, restore with --users=old"
QUESTION = "Keep these changes of access? [y/N]"
KUBECTL = """#!/bin/sh
echo "kubectl $*" >&2
case $* in
  *" -f -"*) cat > /dev/null ;;
  *.status.conditions*) echo Complete ;;
  *" logs "*) echo "$JOB_LOG" ;;
esac
"""


def restore(directory: Path, log: str, typed: str | None) -> subprocess.CompletedProcess[str]:
    """Run the script, on a terminal unless ``typed`` is None. Its jobs print ``log``."""
    for name, text in {"kubectl": KUBECTL, "sleep": "#!/bin/sh\n"}.items():
        (directory / name).write_text(text)
        (directory / name).chmod(0o755)
    keyboard, terminal = os.openpty()
    try:
        os.write(keyboard, (typed or "").encode())
        return subprocess.run(
            ["/bin/sh", CHART / "restore.sh", "default", "anchor", "/backups"],
            stdin=subprocess.DEVNULL if typed is None else terminal,
            env={"PATH": f"{directory}:{os.defpath}", "JOB_LOG": log},
            capture_output=True,
            text=True,
            check=False,
        )
    finally:
        os.close(keyboard)
        os.close(terminal)


@pytest.mark.parametrize("typed", ["n\n", "\n", "\x04"])
def test_without_consent_nothing_is_stopped_or_deleted(tmp_path: Path, typed: str) -> None:
    result = restore(tmp_path, WARNING, typed)
    assert result.returncode == 1
    assert f"{WARNING}\n{QUESTION}" in result.stdout
    assert result.stderr.endswith("Nothing was stopped. Pass --users=old or --users=latest.\n")
    assert "scale" not in result.stderr
    assert "delete pvc" not in result.stderr


@pytest.mark.parametrize(
    ("log", "typed", "asks"),
    [(WARNING, "y\n", True), (WARNING, "yes\n", True), (WARNING, None, False), ("", "n\n", False)],
)
def test_a_restore_continues_with_consent_or_without_a_question(
    tmp_path: Path, log: str, typed: str | None, *, asks: bool
) -> None:
    result = restore(tmp_path, log, typed)
    assert (result.returncode, QUESTION in result.stdout) == (0, asks)
    assert "delete pvc" in result.stderr


@pytest.mark.parametrize("word", ["--help", "--dir=/tmp/a", "help", ""])
def test_a_restore_rejects_arguments_that_would_restore_nothing(word: str) -> None:
    script = ["/bin/sh", str(CHART / "restore.sh"), "default", "anchor", "/backups", word]
    result = subprocess.run(script, env={"PATH": os.devnull}, capture_output=True, check=False)
    assert (result.returncode, result.stderr[:6]) == (2, b"usage:")
