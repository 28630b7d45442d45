"""Describes how a node was started, so that ``doctor`` can compare settings and give commands."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.cli.options.options import (
    NODE_OPTIONS,
    SETTING_OPTIONS,
    SETTINGS_FILE,
    SUPERVISED_VARIABLE,
)
from anchor.system import interpreter

if TYPE_CHECKING:
    from collections.abc import Mapping

    from anchor.cli.parse.actions import RunNode

_SECRET_OPTIONS = {"backup-then"}  # such a command often has credentials
_NOT_REPEATED = {"config", "replace", "tui"}  # a file's options are listed themselves
_OPTIONS = {option.name: option for option in NODE_OPTIONS}


def describe_launch(plan: RunNode, program: str, environ: Mapping[str, str]) -> dict[str, object]:
    """Return a JSON object without secrets. ``program`` is ``sys.argv[0]``.

    ``options`` are the flags that start this node again from any directory, and ``settings`` also
    has the defaults. Both hold the text of each flag's value, or True for a switch.
    """
    defaults = {option.name: option.default for option in SETTING_OPTIONS}
    options = {
        name: value
        for name, value in {**plan.options, "dir": plan.settings.directory}.items()
        if name not in _NOT_REPEATED and value != defaults.get(name)
    }
    common = {each.name: getattr(plan.settings, each.setting) for each in SETTING_OPTIONS}
    common["remove-dead-after"] = common["remove-dead-after"] or None  # 0 is no valid flag value
    return {
        "deployment": _deployment(plan, environ),
        "program": command_for(program),
        "options": _as_text(options),
        "settings": _as_text(options | common),
    }


def command_for(name: str) -> list[str]:
    """Return the command that runs the program ``sys.argv[0]`` from any directory."""
    program = Path(name).absolute()
    if program.name == "__main__.py":
        return [sys.executable, "-m", "anchor"]
    return [str(program)] if os.access(program, os.X_OK) else interpreter.command([str(program)])


def _deployment(plan: RunNode, environ: Mapping[str, str]) -> str:
    if environ.get(SUPERVISED_VARIABLE):
        return "local_cluster"
    if plan.options.get("config") == SETTINGS_FILE and "INVOCATION_ID" in environ:
        return "systemd"
    if "KUBERNETES_SERVICE_HOST" in environ and environ.get("POD_NAME") == plan.settings.node_id:
        return "kubernetes"
    return "process"


def _as_text(options: Mapping[str, object]) -> dict[str, str | bool]:
    """Format the options that are set, in the order of the help text."""
    values = ((name, options.get(name)) for name in _OPTIONS)
    return {
        name: _format(name, value)
        for name, value in values
        if value is not None and value is not False and value not in ((), "")
    }


def _format(name: str, value: object) -> str | bool:
    if name in _SECRET_OPTIONS:
        return "***"
    if value is True:
        return True
    if isinstance(value, Path):
        return str(value.absolute())
    return _OPTIONS[name].format(value)
