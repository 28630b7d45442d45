"""Runs ``apisix.lua`` with Debian's Lua and lua-cjson."""

import json
import subprocess
from pathlib import Path

from tests.support.programs.debian import require_packages

ALL_WORKED = {"seen": 10, "swapped": 10}
ALL_REJECTED = {"missed with 400": 10, "not swapped with 400": 10}


def unpack_lua():
    packages = "lua5.1", "lua-cjson", "lua-sec", "lua-socket", "libreadline8"
    return require_packages("bookworm", *packages)


def run_apisix(node):
    """Watch and swap 10 routes, and return the number of each outcome."""
    return run_configured_apisix(node.url)


def run_configured_apisix(url, *secure):
    """Do the same at a URL. For TLS, ``secure`` has the CA's file, the user and the password."""
    root = unpack_lua()
    environment = {
        "LUA_PATH": f"{root}/usr/share/lua/5.1/?.lua",
        "LUA_CPATH": f"{next(root.glob('usr/lib/*/lua/5.1'))}/?.so",
        "LD_LIBRARY_PATH": str(next(root.glob("lib/*"))),
    }
    words = [root / "usr/bin/lua5.1", Path(__file__).with_name("apisix.lua"), url, *secure]
    return json.loads(subprocess.check_output(words, env=environment))
