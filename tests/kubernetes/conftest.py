"""Shares the ``anchor.pyz`` that the packaging tests build."""

from tests.packaging.built_file import pyz

__all__ = ["pyz"]
