"""The ``--help`` of every subcommand, action and group, as it is printed."""

import re
import shlex

import pytest

from anchor.cli.commands.installation.completion import all_commands
from anchor.cli.options.options import CONFIG_OPTION, NODE_OPTIONS, SUBCOMMAND_OPTIONS
from anchor.cli.parse.actions import UsageErrors
from anchor.cli.parse.aliases import COMMAND_ALIASES
from anchor.cli.parse.parser import parse_command_line
from anchor.cli.usage import manual
from anchor.client.encryption import new_key_pair

PROGRAM = "./anchor.pyz"
COMMANDS = {name: each for name, each in all_commands().items() if name not in {"", "help"}}
NAMES = sorted({*COMMANDS, *(name.split()[0] for name in COMMANDS)})
CONNECTION = {each for each in (*SUBCOMMAND_OPTIONS, CONFIG_OPTION) if each.name != "consistency"}
REFERENCE = {each.heading: each.markdown for each in manual.sections("reference-commands")}


def plan(line):
    return parse_command_line(shlex.split(line), {}, PROGRAM)


@pytest.mark.parametrize("name", NAMES)
def test_help_starts_with_examples_that_parse(name, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "team.txt").write_text(new_key_pair()[1])  # The parser reads --recipients-file.
    (tmp_path / "keys.json").write_text('{"keys": []}')  # and --keys
    start = plan(f"{name} --help").text.partition("\n\n")[0]
    heading, *examples = start.replace("\\\n", "").splitlines()
    assert heading in {"Example", "Examples"}
    assert examples
    for example in examples:
        line = re.search(rf"/anchor\.pyz ({name}\b[^<>|)#]*)", example)[1]
        parsed = plan(line)
        assert not isinstance(parsed, UsageErrors), parsed
        assert not getattr(parsed, "warnings", ())


@pytest.mark.parametrize("name", NAMES)
def test_help_ends_with_a_page_that_covers_the_subcommand(name):
    page = plan(f"{name} --help").text.rpartition(f"\nManual: {PROGRAM} help ")[2]
    assert page in {*manual.pages()} - {"reference-commands", "releases"}  # only lists
    text = " ".join((manual.DIRECTORY / f"{page}.md").read_text().split())
    is_covered = bool(re.search(rf"(anchor\.pyz |`){name}[ `]", text))
    assert is_covered, f"{page}.md does not show {name}"


@pytest.mark.parametrize("name", COMMANDS)
def test_help_lists_its_own_flags_and_has_one_line_on_connecting(name):
    text, flags = plan(f"{name} --help").text, {*COMMANDS[name].flags}
    listed = {*re.findall(r"^  (?:-\w, )?(--[a-z-]+)", text, re.MULTILINE), "--help"}
    assert listed >= {each.flag for each in flags - CONNECTION - {*NODE_OPTIONS}}
    assert not listed & {each.flag for each in CONNECTION}
    if flags & CONNECTION:
        assert re.match(r"Connecting: --endpoints .*'help connecting'", text.splitlines()[-2])


@pytest.mark.parametrize("name", COMMANDS)
def test_the_reference_explains_the_flags_of_the_help(name):
    flags = re.findall(r"^  (?:-\w, )?(--[a-z-]+)", plan(f"{name} --help").text, re.MULTILINE)
    listed = re.findall(r"^- `(?:-\w, )?(--[a-z-]+).*`: ", REFERENCE.get(name, ""), re.MULTILINE)
    assert listed == [flag for flag in flags if flag != "--consistency"]


@pytest.mark.parametrize("program", [PROGRAM, "/opt/anchor.pyz", "anchor"])
def test_an_example_names_the_program_as_it_was_started_unless_it_gives_a_path(program):
    def shown(name):
        return parse_command_line([name, "--help"], {}, program).text

    assert f"\n  {program} get " in shown("get")
    assert "sudo ./anchor.pyz install" in shown("install")
    assert "sudo /usr/local/bin/anchor.pyz uninstall" in shown("uninstall")


@pytest.mark.parametrize("line", ["--help", "diff --help", "import --help"])
def test_help_lists_the_exit_codes_of_the_reference(line):
    documented = re.findall(r"^  (\d)  ", manual.page("reference-cli", "Exit codes"), re.MULTILINE)
    listed = plan(line).text.partition("\nExit codes:")[2].partition("\n\n")[0]
    assert re.findall(r"\d", listed) == documented != []


def test_help_connecting_has_the_connection_flags():
    listed = re.findall(r"^- `(--[a-z-]+)", plan("help connecting").text, re.MULTILINE)
    assert {*listed} == {"--consistency", *(each.flag for each in CONNECTION)}


@pytest.mark.parametrize("name", [*NAMES, *COMMAND_ALIASES])
def test_every_spelling_prints_the_same_help_within_80_columns(name):
    expected = plan(f"{COMMAND_ALIASES.get(name, name)} --help")
    assert max(map(len, expected.text.splitlines())) <= 80
    assert plan(f"{name} -h") == expected
    if name not in {*manual.pages(), *manual.TOPICS}:
        assert plan(f"help {name}") == expected
