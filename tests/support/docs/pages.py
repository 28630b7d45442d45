"""The paths of the README and the manual's pages."""

from __future__ import annotations

from pathlib import Path

from anchor.cli.usage import manual

ROOT = Path(__file__).resolve().parents[3]
README = ROOT / "README.md"
PAGES = sorted(manual.DIRECTORY.glob("*.md"))
