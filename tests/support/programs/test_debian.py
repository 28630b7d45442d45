"""Fetching Debian's packages for the tests."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from tests.support.programs import debian

pytestmark = pytest.mark.system

if TYPE_CHECKING:
    from pathlib import Path


def test_the_error_names_the_packages_if_apt_is_missing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(debian, "CACHE", tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(debian.NotFoundError, match="needs Debian's packages some-package"):
        debian.unpack_packages("bookworm", "some-package")


def test_a_test_is_skipped_if_apt_is_missing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "")
    with pytest.raises(pytest.skip.Exception):
        debian.require_packages("bookworm", "some-package")
