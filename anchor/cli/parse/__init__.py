"""Parses the command line, environment and configuration file into a plan.

:func:`parse_command_line` returns a plan: a value from ``actions.py`` that describes what to do.
Parsing has no side effects, so it can run before gevent's monkey-patching. :mod:`anchor.cli.run`
executes the plan.
"""

from anchor.cli.parse.parser import parse_command_line

__all__ = ["parse_command_line"]
