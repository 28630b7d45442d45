"""Extracts files and commands from the manual's page on discovery."""

import re
import shlex

from anchor.cli.usage import manual

TEXT = (manual.DIRECTORY / "discovery.md").read_text().replace("\\\n", "")
COMMANDS = re.findall(r"anchor\.pyz (.*)", TEXT)


def adapted(text, replacements):
    """Apply the replacements. Fail if the manual no longer has one of them."""
    for old, new in replacements.items():
        assert old in text, f"the manual has no {old!r} in {text!r}"
        text = text.replace(old, str(new))
    return text


def file_text(name, replacements=None):
    """Return the code block after the comment with this name."""
    match = re.search(rf"<!-- {name} -->\n```\w*\n(.*?)```", TEXT, re.DOTALL)
    return adapted(match[1], replacements or {})


def service_unit(replacements=None):
    """Return the delivery page's unit with this page's command, for a cluster without TLS."""
    text = (manual.DIRECTORY / "delivery.md").read_text().replace("\\\n", "")
    (unit,) = re.findall(r"```ini\n(\[Unit\].*?)```", text, re.DOTALL)
    unit = re.sub(r"Environment=ANCHOR_CA=.*\n", "", unit)
    (command,) = re.findall(r"ExecStart=.*\n", unit)
    return adapted(unit, {command: file_text("web.service")} | (replacements or {}))


def command_with(part, replacements=None):
    """Return the arguments of the only command that contains ``part``."""
    (line,) = (each for each in COMMANDS if part in each)
    return shlex.split(adapted(line, replacements or {}), comments=True)
