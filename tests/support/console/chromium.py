"""Starts headless Chromium from Debian's packages, with fonts that are the same everywhere."""

from __future__ import annotations

import os
import platform
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from playwright.sync_api import Browser, sync_playwright

from tests.support.programs import debian

_PACKAGES = (
    "chromium-headless-shell",
    "chromium-common",
    "fonts-inter",
    "fonts-jetbrains-mono",
    "fonts-dejavu-core",
)
_FLAGS = (
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-gpu",
    "--disable-quic",
    "--disable-sync",
    "--font-render-hinting=none",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE *localhost",
)


def unpack() -> Path:
    """Fetch Chromium for this machine's release, whose C library it uses."""
    suite = platform.freedesktop_os_release().get("VERSION_CODENAME", "stable")
    return debian.unpack_packages(suite, *_PACKAGES, with_libraries=True)


@contextmanager
def running_browser() -> Iterator[Browser]:
    """Yield a browser. Playwright occupies this thread's asyncio loop until it is closed."""
    root = unpack()
    libraries = [*root.glob("**/lib/*-linux-gnu"), *root.glob("usr/lib/*-linux-gnu/pulseaudio")]
    environment = os.environ | {
        "LD_LIBRARY_PATH": ":".join(map(str, libraries)),
        "FONTCONFIG_FILE": str(Path(__file__).with_name("fonts.conf")),
        "XDG_DATA_HOME": str(root / "usr/share"),
        "XDG_CACHE_HOME": str(root / "cache"),
    }
    program = root / "usr/lib/chromium/chromium-headless-shell"
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=program, args=_FLAGS, env=environment)
        with closing(browser):
            yield browser
