"""Shares the standalone ``anchor.pyz`` that the packaging tests build."""

from tests.packaging.built_file import standalone

__all__ = ["standalone"]
