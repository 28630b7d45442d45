"""Shares the ``anchor.pyz`` that the packaging tests build."""

from tests.packaging.conftest import pyz

__all__ = ["pyz"]
