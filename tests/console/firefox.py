"""Drives Debian's headless Firefox with Marionette, its own protocol for WebDriver commands.

Playwright sends WebDriver BiDi commands that Firefox ESR lacks.
"""

from __future__ import annotations

import json
import os
import platform
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, BinaryIO

from tests.support.cluster.processes import RESPONSE_SECONDS
from tests.support.console import chromium
from tests.support.programs import debian
from tests.support.waiting import eventually

_PREFERENCES = 'user_pref("marionette.port", 0);\nuser_pref("network.dns.disabled", true);\n'


class FirefoxPage:
    """The methods of Playwright's ``Page`` that stories use. Selectors are XPath."""

    def __init__(self, stream: BinaryIO) -> None:
        self._stream = stream
        self._receive()  # the greeting
        self._call("NewSession", timeouts={"implicit": int(RESPONSE_SECONDS * 1000)})

    def goto(self, url: str) -> None:
        self._call("Navigate", url=url)

    def click(self, selector: str) -> None:
        self._call("ElementClick", id=self.wait_for_selector(selector))

    def fill(self, selector: str, value: str) -> None:
        element = self.wait_for_selector(selector)
        self._call("ElementClear", id=element)
        self._call("ElementSendKeys", id=element, text=value)

    def wait_for_selector(self, selector: str) -> str:
        """Return the element's ID."""
        (element,) = self._call("FindElement", using="xpath", value=selector)["value"].values()
        return element

    def _call(self, command: str, **parameters: object) -> Any:
        body = json.dumps([0, 1, f"WebDriver:{command}", parameters]).encode()
        self._stream.write(b"%d:%b" % (len(body), body))
        self._stream.flush()
        _, _, error, result = self._receive()
        assert not error, f"{command} {parameters}: {error['message']}"
        return result

    def _receive(self) -> Any:
        length = b""
        while (byte := self._stream.read(1)).isdigit():
            length += byte
        assert byte == b":", "Firefox has closed the connection"
        return json.loads(self._stream.read(int(length)))


@contextmanager
def firefox_page(profile: Path) -> Iterator[FirefoxPage]:
    """Start Firefox with an empty directory as its profile. Raise ``debian.NotFoundError``."""
    suite = platform.freedesktop_os_release().get("VERSION_CODENAME", "stable")
    root = debian.unpack_packages(suite, "firefox-esr", with_libraries=True)
    environment = os.environ | {
        "HOME": str(profile),
        "LD_LIBRARY_PATH": ":".join(map(str, root.glob("**/lib/*-linux-gnu"))),
        "FONTCONFIG_FILE": str(Path(chromium.__file__).with_name("fonts.conf")),
        "XDG_DATA_HOME": str(chromium.unpack() / "usr/share"),
    }
    (profile / "user.js").write_text(_PREFERENCES)
    port = profile / "MarionetteActivePort"
    command = [root / "usr/lib/firefox-esr/firefox-esr", "--headless", "--marionette"]
    with subprocess.Popen([*command, "--profile", profile], env=environment) as process:
        try:
            eventually("Firefox listens", lambda: port.exists() and port.read_text())
            address = ("127.0.0.1", int(port.read_text()))
            with (
                socket.create_connection(address, 2 * RESPONSE_SECONDS) as connection,
                connection.makefile("rwb") as stream,
            ):
                yield FirefoxPage(stream)
        finally:
            process.terminate()
