"""Marks the tests of the default tier that cannot run on macOS."""

import sys

import pytest

from tests.support.plugins.tiers import UNSUPPORTED

needs_linux = pytest.mark.skipif(
    sys.platform != "linux", reason=f"{UNSUPPORTED}no /proc, and only one loopback address"
)
