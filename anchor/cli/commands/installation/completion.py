"""The ``completion`` subcommand: generates scripts for bash, zsh and fish from the declarations.

The scripts work alike. They find the command among the words before the cursor, and then look up
what may follow it. They never run anchor, so they respond at once and need no cluster.
"""

from __future__ import annotations

import re
from shlex import quote
from typing import TYPE_CHECKING

from anchor.cli.options.options import (
    DASHBOARD_OPTIONS,
    HELP_SWITCH,
    NODE_OPTIONS,
    VERSION_SWITCH,
    Option,
)
from anchor.cli.options.value_types import OneOf
from anchor.cli.parse.actions import Plan, Show
from anchor.cli.parse.aliases import COMMAND_ALIASES
from anchor.cli.parse.subcommands import (
    ALL_SUBCOMMANDS,
    LOCAL_SUBCOMMANDS,
    CommandLine,
    LocalSubcommand,
    Syntax,
    load_local,
    syntax_of,
)
from anchor.cli.usage import manual
from anchor.cli.usage.help import Help
from anchor.conventions.text import printable

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

SHELLS = ("bash", "zsh", "fish")
_PATHS = {"FILE", "DIR", "PATH", "LOCATION"}

_BASH = r"""# Completion for anchor. Load it with: eval "$(anchor completion bash)"
_anchor() {
    local current=${COMP_WORDS[COMP_CWORD]} previous= name= word next i
    local words= flags= paths=
    COMPREPLY=()
    for ((i = 1; i < COMP_CWORD; i++)); do
        word=${COMP_WORDS[i]}
        [[ $word == = ]] && continue  # bash splits --flag=value into three words
        if [[ $word == -- ]]; then
            compopt -o default 2>/dev/null
            ((i + 1 == COMP_CWORD)) && COMPREPLY=($(compgen -c -- "$current"))
            return 0
        fi
        next=${name:+$name }$word
        case $previous in
            @VALUE_FLAGS@) ;;
            *) case $next in @NAMES@) name=$next ;; esac ;;
        esac
        previous=$word
    done
    [[ $current == = ]] && current=
    case $name:$previous in
@VALUES@
        *) case $name in
@COMMANDS@
        esac ;;
    esac
    if [[ $current == -* ]]; then
        words=$flags
    elif [[ $paths ]]; then
        compopt -o default 2>/dev/null
    fi
    COMPREPLY=($(compgen -W "$words" -- "$current"))
    return 0
}
complete -F _anchor @PROGRAMS@"""

_ZSH = r"""#compdef @PROGRAMS@
# Completion for anchor. Load it after compinit with: eval "$(anchor completion zsh)"
_anchor() {
    local previous= name= word next i paths=
    local -a choices flags
    for ((i = 2; i < CURRENT; i++)); do
        word=${words[i]}
        if [[ $word == -- ]]; then
            shift $i words
            ((CURRENT -= i))
            _normal
            return
        fi
        next=${name:+$name }$word
        case $previous in
            @VALUE_FLAGS@) ;;
            *) case $next in @NAMES@) name=$next ;; esac ;;
        esac
        previous=$word
    done
    if [[ $PREFIX == --*=* ]]; then
        previous=${PREFIX%%=*}
        compset -P 1 '*='
    fi
    case $name:$previous in
@VALUES@
        *) case $name in
@COMMANDS@
        esac ;;
    esac
    if [[ $PREFIX == -* ]]; then
        _describe flag flags
    elif [[ -n $paths ]]; then
        _files
    else
        _describe argument choices
    fi
}
if [[ ${funcstack[1]} == _anchor ]]; then  # loaded from a file in $fpath
    _anchor "$@"
else
    compdef _anchor @PROGRAMS@
fi"""

_FISH = r"""# Completion for anchor. Load it with: anchor completion fish | source
function __anchor_command_is
    set -l name ''
    set -l previous ''
    for word in (commandline -opc)[2..]
        if test "$word" = --
            set name --
            break
        end
        set -l next (string trim -- "$name $word")
        if not contains -- $previous @VALUE_FLAGS@; and contains -- "$next" @NAMES@
            set name $next
        end
        set previous $word
    end
    test "$name" = "$argv[1]"
end
for program in @PROGRAMS@
    complete -c $program -e
    complete -c $program -f
    complete -c $program -n '__anchor_command_is --' -F
@COMMANDS@
end"""


def script(shell: str, program: str) -> str:
    """Return the script for one of ``SHELLS``. It also covers ``program``, if that was renamed."""
    commands = _command_tree()
    programs = ["anchor", "anchor.pyz", *re.findall(r"(?:^|/)(\w[\w.-]*)$", program)]
    separator = " " if shell == "fish" else "|"
    parts = {
        "PROGRAMS": " ".join(dict.fromkeys(programs)),
        "VALUE_FLAGS": separator.join(sorted(_value_flags(commands))),
        "NAMES": separator.join(quote(name) for name in commands if name),
    }
    if shell == "fish":
        parts["COMMANDS"] = "\n".join(
            line for name in commands for line in _fish_rules(name, commands)
        )
    else:
        parts["VALUES"] = "\n".join(_value_cases(shell, commands))
        parts["COMMANDS"] = "\n".join(_command_case(shell, name, commands) for name in commands)
    template = {"bash": _BASH, "zsh": _ZSH, "fish": _FISH}[shell]
    return re.sub(r"@([A-Z_]+)@", lambda match: parts[match[1]], template)


def all_commands() -> dict[str, Syntax]:
    """Return the commands by name. The name "" stands for a node, which has no subcommand."""
    commands = {"": Syntax((*NODE_OPTIONS, *DASHBOARD_OPTIONS), (VERSION_SWITCH,))}
    commands |= {name: syntax_of(name) for name in ALL_SUBCOMMANDS}
    commands["help"] = Syntax(summary="show the manual")
    for name in LOCAL_SUBCOMMANDS:
        if actions := load_local(name).actions:
            commands[name] = Syntax(summary=commands[name].summary)  # flags follow the action
            commands |= {f"{name} {action}": syntax for action, syntax in actions.items()}
    return {
        name: each if name == "help" else each._replace(switches=(*each.switches, HELP_SWITCH))
        for name, each in commands.items()
    }


def _command_tree() -> dict[str, Syntax]:
    """Return the commands, their aliases, and the groups such as ``member``."""
    commands = all_commands()
    topics = dict.fromkeys((*manual.pages(), *(name.split()[0] for name in ALL_SUBCOMMANDS)))
    commands["help"] = commands["help"]._replace(choices=tuple(topics))
    commands |= {alias: commands[name] for alias, name in COMMAND_ALIASES.items()}
    for name in list(commands):
        while name := name.rpartition(" ")[0]:
            commands.setdefault(name, Syntax(summary=f"{name} subcommands"))
    return commands


def _next_words(name: str, commands: Mapping[str, Syntax]) -> dict[str, str]:
    """Return the words that may follow a command, with summaries. No alias is a first word."""
    own = {*commands["help"].choices, "help"}
    words = dict.fromkeys(commands[name].choices, "")
    for each, command in commands.items():
        parent, _, word = each.rpartition(" ")
        if parent == name and (name or word in own):
            words[word] = command.summary
    return words


def _value_flags(commands: Mapping[str, Syntax]) -> set[str]:
    """Return the flags that take a value in every command that has them."""
    options = [option for command in commands.values() for option in command.flags]
    switches = {option.flag for option in options if option.is_switch}
    return {word for option in options for word in (option.flag, option.short) if word} - switches


def _choices(option: Option) -> str:
    return " ".join(option.parse.choices) if isinstance(option.parse, OneOf) else ""


def _short(summary: str) -> str:
    return re.split(r"; | \(|: |, such as", summary)[0]


def _value_cases(shell: str, commands: Mapping[str, Syntax]) -> Iterable[str]:
    """Yield the cases that complete the value of a flag."""
    actions: dict[str, dict[str, str]] = {}  # by flag and command
    for name, command in commands.items():
        for option in command.flags:
            if not option.is_switch:
                for word in filter(None, (option.flag, option.short)):
                    actions.setdefault(word, {})[name] = _value_action(shell, option)
    patterns: dict[str, dict[str, None]] = {}
    everywhere = _value_flags(commands)
    for word, by_command in actions.items():
        is_common = word in everywhere and len(set(by_command.values())) == 1
        for name, action in by_command.items():
            pattern = f"*:{word}" if is_common else quote(f"{name}:{word}")
            patterns.setdefault(action, {})[pattern] = None
    return (f"        {'|'.join(each)}) {action} ;;" for action, each in patterns.items())


def _value_action(shell: str, option: Option) -> str:
    if option.metavar in _PATHS:
        return "paths=1"
    choices = _choices(option)
    return f"words={quote(choices)}" if shell == "bash" else f"choices=({choices})"


def _command_case(shell: str, name: str, commands: Mapping[str, Syntax]) -> str:
    command, words = commands[name], _next_words(name, commands)
    flags = {option.flag: option.help for option in command.flags}
    if shell == "bash":
        action = f"words={quote(' '.join(words))} flags={quote(' '.join(flags))}"
    else:
        action = f"choices=({_described(words)}) flags=({_described(flags)})"
    return f"            {quote(name)}) {action}{' paths=1' if command.takes_path else ''} ;;"


def _described(summaries: Mapping[str, str]) -> str:
    return " ".join(quote(f"{word}:{_short(text)}".rstrip(":")) for word, text in summaries.items())


def _fish_rules(name: str, commands: Mapping[str, Syntax]) -> Iterable[str]:
    start = f"""    complete -c $program -n '__anchor_command_is "{name}"'"""
    if commands[name].takes_path:
        yield f"{start} -F"
    for word, summary in _next_words(name, commands).items():
        yield f"{start} -a {word} -d {quote(_short(summary))}"
    for option in commands[name].flags:
        value = " -rF" if option.metavar in _PATHS else "" if option.is_switch else " -x"
        choices = f" -a {quote(_choices(option))}" if _choices(option) else ""
        short = f" -s {option.short[1:]}" if option.short else ""
        yield f"{start} -l {option.name}{short}{value}{choices} -d {quote(_short(option.help))}"


def _parse(line: CommandLine) -> Plan:
    shell = " ".join(line.operands)
    if shell not in SHELLS:
        problem = f"unknown shell {printable(shell, 60)}" if shell else "missing shell"
        line.problems.append(f"completion: {problem}; use bash, zsh or fish")
    return line.usage_errors() if line.problems else Show(script(shell, line.program))


_HELP = Help(
    "completion bash|zsh|fish",
    "print a script that completes subcommands, flags and their values",
    examples=(
        'eval "$(anchor.pyz completion bash)"  # ~/.bashrc',
        'eval "$(anchor.pyz completion zsh)"   # ~/.zshrc, after compinit',
        "anchor.pyz completion fish | source   # ~/.config/fish/config.fish",
    ),
    page="keys",
    details="Add the line for your shell to its start-up file.",
)


SUBCOMMANDS = {"completion": LocalSubcommand(_parse, _HELP, Syntax(choices=SHELLS))}
