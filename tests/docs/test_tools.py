"""The commands of the page on other tools. ``tests/manual_commands`` runs the real tools."""

import shlex

from anchor.cli.parse import parse_command_line
from anchor.client.core.lock_protocol import GRACE_FRACTION, SAFE_FRACTION
from tests.support.docs.document import DOCUMENTS, commands_in

SAVE_SECONDS = 378  # until OpenTofu wrote errored.tfstate, while its packets were dropped


def plan_of(subcommand):
    """Parse the page's only command with this subcommand."""
    lines = (each.text for each in commands_in(DOCUMENTS["tools"]))
    (line,) = (each for each in lines if each.startswith(f"./anchor.pyz {subcommand} "))
    return parse_command_line(shlex.split(line)[1:], {}, "anchor")


def test_after_a_lost_lock_opentofu_has_time_to_save_its_state():
    assert plan_of("lock").seconds("ttl") * (GRACE_FRACTION - SAFE_FRACTION) > 2 * SAVE_SECONDS


def test_spring_and_viper_get_values_as_text():
    assert "--typed" not in plan_of("sync").switches
