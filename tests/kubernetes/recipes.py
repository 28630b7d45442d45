"""The code blocks of the manual's pages on pods."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

import yaml

from anchor.cli.usage import manual

if TYPE_CHECKING:
    from tests.kubernetes.rendering import Manifest

_PAGES = "".join((manual.DIRECTORY / name).read_text() for name in ("pods.md", "login-pods.md"))
BLOCKS: dict[str, str] = dict(re.findall(r"(?s)<!-- pods: (\w+) -->\n```\w+\n(.*?)\n```", _PAGES))


def manifests(name: str) -> list[Manifest]:
    """Return the recipe ``exec`` or ``sync``, or the latter with the page's ``signal``."""
    if name != "signal":
        return list(yaml.safe_load_all(BLOCKS[name]))
    script, deployment = manifests("sync")
    text, count = re.subn(r'urlopen\(".*/reload".*', BLOCKS["signal"], script["data"]["reload.py"])
    assert count == 1
    script["data"]["reload.py"] = text
    deployment["spec"]["template"]["spec"] |= yaml.safe_load(BLOCKS["shared"])
    return [script, deployment]


def with_service_account(name: str) -> list[Manifest]:
    """Return a recipe after the changes of the page on logins."""
    found, changes = manifests(name), yaml.safe_load(BLOCKS["projected"])
    spec, (volume,) = found[-1]["spec"]["template"]["spec"], changes.pop("volumes")
    volumes = [volume if each["name"] == volume["name"] else each for each in spec["volumes"]]
    spec |= {**changes, "volumes": volumes}
    return found
