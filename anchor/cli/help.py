"""The help texts: what a newcomer reads first."""

from __future__ import annotations

import os
import re
import textwrap
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.cli import manual
from anchor.cli.config.options import (
    CLIENT_OPTIONS,
    DASHBOARD_OPTIONS,
    GRANT_OPTIONS,
    LOCK_TTL_OPTION,
    LOCK_WAIT_OPTION,
    NODE_FILE_OPTION,
    NODE_OPTIONS,
    OFFLINE_OPTIONS,
    REVISION_OPTION,
    SECURE_OPTIONS,
    SINCE_OPTION,
    TTL_OPTION,
    VALUE_OPTION,
    VERB_OPTIONS,
    WAIT_OPTION,
    Option,
)
from anchor.frozen import frozen

if TYPE_CHECKING:
    from collections.abc import Iterable


@frozen
class Verb:
    """A verb: how it is written, how many operands it takes, what it does."""

    synopsis: str
    operands: tuple[int, int]
    summary: str
    details: str = ""
    switches: tuple[str, ...] = ()
    options: tuple[Option, ...] = ()


VERBS = {
    "get": Verb(
        "get KEY", (1, 1), "print a value",
        "The value's bytes go to standard output as they are; on a terminal a newline follows.",
        options=(REVISION_OPTION,),
    ),
    "put": Verb(
        "put KEY [VALUE]", (1, 2), "store a value",
        "Without VALUE, or with '-', the value is read from standard input.",
        options=(TTL_OPTION,),
    ),
    "del": Verb(
        "del KEY", (1, 1), "delete a key, or with --prefix all that begin so",
        "A key that was not there is fine. With --prefix nobody is asked, and it says how many "
        "there were.",
        ("--prefix",),
    ),
    "ls": Verb(
        "ls [PREFIX]", (0, 1), "list keys, all or those that begin so",
        "One a line, in the order of their bytes. What is written meanwhile may be missing.",
        options=(REVISION_OPTION,),
    ),
    "watch": Verb(
        "watch KEY [-- COMMAND...]", (1, 1), "print changes, or act on them",
        "A line for each change, on a terminal for people, elsewhere in JSON. There, while nothing "
        'changes, a line {"revision": N} every few seconds says that all up to N is printed: '
        "--since N goes on behind it. With COMMAND nothing is printed: it runs at the start and "
        "after changes, one at a time; those that come while it runs make one more run. "
        "ANCHOR_WATCH_CHANGED has the keys that changed, one a line; it is empty when any may "
        "have. ANCHOR_WATCH_REVISION is the revision that brought them. Follows through failures, "
        "until it is stopped.",
        ("--prefix",), (SINCE_OPTION,),
    ),
    "lock": Verb(
        "lock NAME -- COMMAND...", (1, 1), "run a command on one machine at a time",
        "First come, first served. The command has the lock's token in ANCHOR_LOCK_TOKEN, which "
        "is higher for each new holder: what it changes elsewhere should refuse lower ones (see "
        "help locks). If the lock is lost, it is ended before anybody else has it. Exits as the "
        "command does, or with 6 if the time to wait ran out.",
        options=(LOCK_WAIT_OPTION, LOCK_TTL_OPTION, VALUE_OPTION),
    ),
    "elect": Verb(
        "elect NAME -- COMMAND...", (1, 1), "run a command while this program leads",
        "Of all that campaign under NAME one leads. If it loses that, its command is ended, as "
        "with lock, and runs again once it leads again. Exits when the command ends by itself.",
        options=(LOCK_WAIT_OPTION, LOCK_TTL_OPTION, VALUE_OPTION),
    ),
    "txn": Verb(
        "txn [FILE]", (0, 1), "change several keys at once, on conditions",
        'FILE, or standard input, is {"if": [...], "then": [...], "else": [...]}, as in: '
        '{"if": [{"key": "a", "version": 0}], "then": [{"put": "a", "value": "1"}]}. Prints what '
        "was done. Exit code 4 if the conditions did not hold.",
    ),
    "import": Verb(
        "import FILE", (1, 1), "write many keys, a line of JSON for each",
        'A line is {"key": ..., "value": ...} or {"delete": ...}; \'-\' reads standard input. The '
        "lines are done in their order. If it ends before the end, it says how many are done. "
        "Exports of Consul, snapshots and exports of etcd, .env files and tables headed key,value "
        "are taken too.",
    ),
    "export": Verb(
        "export [FILE]", (0, 1), "print all keys and values as such lines",
        "As of one moment, while the cluster serves. Without FILE, or with '-', to standard "
        "output; a file appears once it is whole.",
        options=(REVISION_OPTION,),
    ),
    "status": Verb(
        "status", (0, 0), "ask every endpoint how it is",
        "One row for each endpoint. Exit code 7 if one could not be reached, 5 if none knows a "
        "leader.",
    ),
    "ready": Verb(
        "ready [--wait TIME]", (0, 0), "find out whether nodes are fit to serve",
        "All endpoints have to be. With --wait it waits until they are, for so long at most: for "
        "scripts that start nodes.",
        options=(WAIT_OPTION,),
    ),
    "members": Verb(
        "members", (0, 0), "list the cluster's members as its leader sees them",
        "Exit code 5 if there is no leader: the list is then what one node last knew.",
    ),
    "member add": Verb(
        "member add ID ADDR", (2, 2), "let the node at ADDR in",
        "The node has to run at HOST:PORT under this --id. Returns once it is a voter and has "
        "caught up; with --learner it gets all data and no vote. Asking again does no harm.",
        ("--learner",),
    ),
    "member remove": Verb(
        "member remove ID", (1, 1), "let a member go",
        "Refused if too few of the others can be reached. One that is out already is fine.",
    ),
    "member promote": Verb(
        "member promote ID", (1, 1), "give a learner a vote",
        "Returns once it has caught up and votes. Exit code 3 if there is no such member.",
    ),
    "leader": Verb("leader", (0, 0), "print who leads"),
    "leader transfer": Verb(
        "leader transfer [ID]", (0, 1), "let another node lead",
        "Without ID, the voter whose log is furthest. Returns once it leads.",
    ),
    "token new": Verb(
        "token new NAME", (1, 1), "make a token for a user, with these rights",
        "Prints the token, once, and nothing else. There is no other way to learn it. A user that "
        "is there gets one more, with the rights that it has.",
        ("--state", "--admin"), GRANT_OPTIONS,
    ),
    "token list": Verb("token list", (0, 0), "list tokens, whose they are, and since when"),
    "token revoke": Verb(
        "token revoke ID", (1, 1), "take a token back, everywhere and at once",
        "ID is that of token list. The last token of an administrator stays.",
    ),
    "user list": Verb("user list", (0, 0), "list users, and what they may do"),
    "user show": Verb("user show NAME", (1, 1), "print what a user may do, a line for each right"),
    "user grant": Verb(
        "user grant NAME", (1, 1), "give a user more rights",
        "One that is not there is made: its certificate may be.",
        ("--state", "--admin"), GRANT_OPTIONS,
    ),
    "user revoke": Verb(
        "user revoke NAME", (1, 1), "take rights back from a user",
        "Each as it was given: see user show. Watches that need it end at once.",
        ("--state", "--admin"), GRANT_OPTIONS,
    ),
    "user remove": Verb(
        "user remove NAME", (1, 1), "let a user, and its tokens, be known no more",
    ),
}  # fmt: skip

DASHBOARD = Verb(
    "dashboard", (0, 0), "watch a cluster on this terminal",
    "It finds the other members from the first endpoint that answers. F5 shows all its keys, q "
    "leaves. A node started with --tui, or several with --cluster N --tui, have it in front.",
)  # fmt: skip

# The verbs that work on files rather than on a cluster, or on both.
OFFLINE_VERBS = {
    "snapshot": Verb(
        "snapshot save|info|restore FILE", (2, 2), "back up all data, and restore it",
    ),
    "recover": Verb(
        "recover --dir PATH --members ID=HOST:PORT", (0, 0),
        "go on with what one node has, when the quorum is lost for good",
    ),
    "secure": Verb(
        "secure new DIR --node ID=HOST", (2, 2), "make the certificates of a cluster",
    ),
    "install": Verb(
        "install --id NAME [options of a node]", (0, 0), "have systemd run a node on this machine",
    ),
    "uninstall": Verb("uninstall", (0, 0), "take that back, but for the data"),
}  # fmt: skip

WITH_JSON = {"status", "members", "leader"}
WITH_CONSISTENCY = {"get", "ls", "export"}

_SWITCHES = {
    "--learner": "without a vote, and it stays so",
    "--prefix": "all keys that begin so",
    "--state": "the right to see status, events and metrics",
    "--admin": "the right to do everything",
}

WIDTH = 80
_LEFT = 28

_EXIT_CODES = """\
Exit codes: 0 done, 1 error, 2 usage, 3 not found, 4 conditions of txn did not
hold, 5 no leader, 6 locked by somebody else, 7 unreachable."""

_OVERVIEW = """\
anchor: a small, strongly consistent key-value store on Raft, in one file.

Try it: three nodes on this machine, stopped by Ctrl-C, data kept in ./data
  {program} --cluster 3

Run it: node by node, the first one without --peers
  {program} --id node1 --port 9001 --http-port 8001
  {program} --id node2 --port 9002 --http-port 8002 \\
    --peers localhost:9001
On machines of their own start all alike, each with its own name and address:
  {program} --id node1 --host 0.0.0.0 --advertise host1 \\
    --bootstrap-expect 3 --peers host1:7001,host2:7001,host3:7001

Use it: any node takes any request
  curl -X POST http://localhost:8001/kv/mykey -d 'myvalue'
  curl http://localhost:8002/kv/mykey
  {program} get mykey

Verbs, each with a --help of its own
{verbs}

{exit_codes}

Manual, a page with {program} help NAME
{pages}
"""

_EPILOGUE = """\
Every option can also stand in the environment (--http-port is ANCHOR_HTTP_PORT)
and, but for those of verbs, in a TOML file (http-port = 8001). Flags win over
the environment, and that over the file.
TIME is written 1500ms, 1.5s, 2m or 1500, which is milliseconds (of verbs: 3,
which is seconds).
SIZE is written 1MiB, 512KiB or 65536.
"""


def program_name(argv0: str) -> str:
    """Name this program as a person would type it, given ``sys.argv[0]``."""
    path = Path(argv0)
    if path.name in {"__main__.py", "-c", ""}:
        return "python -m anchor"
    if path.parent == Path() or str(path.parent) in os.environ.get("PATH", "").split(os.pathsep):
        return path.name
    try:
        return f"./{path.relative_to(Path.cwd())}"
    except (OSError, ValueError):  # the working directory is gone; the program is not below it
        return str(path)


def overview(program: str) -> str:
    """Write ``--help``."""
    verbs = _columns(
        (verb.synopsis, verb.summary)
        for verb in (*VERBS.values(), DASHBOARD, *OFFLINE_VERBS.values())
    )
    pages = _columns(manual.pages().items())
    parts = [_OVERVIEW.format(program=program, verbs=verbs, exit_codes=_EXIT_CODES, pages=pages)]
    everything = (*NODE_OPTIONS, *DASHBOARD_OPTIONS, *VERB_OPTIONS)
    for group in dict.fromkeys(option.group for option in everything):
        options = [option for option in everything if option.group == group]
        title = "Options of verbs" if group == "Verbs" else group
        parts.append(f"{title}\n{_options(options)}\n")
    parts.append("  --version, --help\n")
    parts.append(_EPILOGUE)
    return "\n".join(parts).rstrip()


def of_verb(name: str, program: str) -> str:
    """Write the ``--help`` of one verb."""
    verb = VERBS[name]
    options = [o for o in VERB_OPTIONS if o.name != "consistency" or name in WITH_CONSISTENCY]
    options += [*verb.options, NODE_FILE_OPTION]
    written, *command = re.split(r"(?= \[?-- )", verb.synopsis)  # options come before it
    lines = [f"{program} {written} [options]{''.join(command)}: {verb.summary}"]
    if verb.details:
        lines += ["", textwrap.fill(verb.details, WIDTH)]
    lines += ["", "Options", _options(options)]
    if verb.switches:
        lines.append(_columns((switch, _SWITCHES[switch]) for switch in verb.switches))
    if name in WITH_JSON:
        lines.append(_columns([("--json", "print JSON instead of a table")]))
    lines += ["", "ANCHOR_ENDPOINTS, ANCHOR_CA and so on stand in for the flags.", _EXIT_CODES]
    return "\n".join(lines)


def of_dashboard(program: str) -> str:
    """Write the ``--help`` of the dashboard."""
    return "\n".join(
        [
            f"{program} dashboard [options]: {DASHBOARD.summary}",
            "",
            textwrap.fill(DASHBOARD.details, WIDTH),
            "",
            "Options",
            _options([*CLIENT_OPTIONS, *DASHBOARD_OPTIONS]),
        ]
    )


_OF_SNAPSHOT = """\
{program} snapshot save FILE [--endpoints HOST:PORT,...]
  saves all data of a cluster in a file
{program} snapshot info FILE [--json]
  checks a backup, and says what it is of
{program} snapshot restore FILE --id NAME [options of a node]
  makes a new cluster of it

save asks any node, while it serves. The backup is as of one moment, no older
than the question; --consistency stale is content with what that node has, which
needs no leader. It is checked while it arrives, and the file appears once it is
whole.
restore makes the data directory of a node that is the only member of a new
cluster, with a new id. Give it the options that the node will be started with:
its --id, --port, --http-port, --host, --advertise, and its --dir, which must be
empty. Then start the node without --peers, and let others join it from empty
directories.

Options of save
{options}

{exit_codes}"""

_OF_RECOVER = """\
{program} recover --dir PATH --show [--json]
  shows what a stopped node has
{program} recover --dir PATH --members ID=HOST:PORT,... [--yes]
  goes on with that

For when a majority of the voters has lost its disks, and only then: what they
had acknowledged without this node is lost. Look with --show on each node that
is left. Take the one whose last entry has the highest term, of those the one
with the highest index. It shows what may be lost and asks; --yes answers.

With one member, the node itself, a new cluster begins, with a new id: members
of the old one cannot get in. Wipe the directories of the others, and let them
join. With several, the others keep their data and follow; members left out must
never be started again. Recover only one node.
All of it step by step: {program} help backups

Options
{options}

{exit_codes}"""


_OF_SECURE = """\
{program} secure new DIR --node ID=HOST,... --node ...
  makes certificates for a new cluster, or for one that shall become secure
{program} secure add DIR [--node ID=HOST,...] [--user NAME]
  makes more of them
{program} secure renew DIR
  makes all of them anew, for another 825 days
{program} secure admin DIR
  makes a new token for the administrator, whose old one is lost; DIR may be the
  folder of a node

DIR gets a folder for each node. Copy it to the node's machine, and start the
node with --secure FOLDER. Certificates hold for localhost too. Nothing that is
there is written over, but by renew; nodes take new files as they run.
Clients need ca.crt. admin.token is the administrator's. ca.key makes more
certificates: it belongs on no node.

Options
{options}"""


_OF_INSTALL = """\
sudo {program} install --id NAME [options of a node]
  makes a service of a node, and starts it now and with the machine

Takes the options with which you would start the node. What it does:
- copies this file to /usr/local/bin
- writes the options to /etc/anchor/anchor.toml
- copies the certificates of --secure to /etc/anchor/secure
- makes a user and a unit of systemd, both called anchor
The data is in /var/lib/anchor/data, if no --dir says otherwise.

Install again with other options to change these, with another version of this
file to go over to it, or with new certificates. What is not said stays.

All of it: {program} help systemd"""

_OF_UNINSTALL = """\
sudo {program} uninstall
  stops the service, and removes what install has made; the data stays"""


def of_offline_verb(name: str, program: str) -> str:
    """Write the ``--help`` of a verb that works on files."""
    if name == "install":
        return _OF_INSTALL.format(program=program)
    if name == "uninstall":
        return _OF_UNINSTALL.format(program=program)
    if name == "secure":
        options = _options(SECURE_OPTIONS)
        return _OF_SECURE.format(program=program, options=options)
    if name == "snapshot":
        options = _options(VERB_OPTIONS)
        return _OF_SNAPSHOT.format(program=program, options=options, exit_codes=_EXIT_CODES)
    directory = [option for option in NODE_OPTIONS if option.name == "dir"]
    switches = [
        ("--show", "only show what is there, and change nothing"),
        ("--json", "of --show: as JSON"),
        ("--yes", "do it without asking"),
    ]
    options = f"{_options([*directory, *OFFLINE_OPTIONS])}\n{_columns(switches)}"
    return _OF_RECOVER.format(program=program, options=options, exit_codes=_EXIT_CODES)


def hint(program: str, *, first_time: bool) -> str:
    """Say where to go from a mistake."""
    if first_time:
        return f"New here? Try three nodes: {program} --cluster 3\nAll options: {program} --help"
    return f"Try: {program} --help"


def _options(options: Iterable[Option]) -> str:
    return _columns((f"{option.flag} {option.metavar}".rstrip(), option.help) for option in options)


def _columns(rows: Iterable[tuple[str, str]]) -> str:
    return "\n".join(
        textwrap.fill(
            text,
            WIDTH,
            initial_indent=f"  {left:<{_LEFT}}  ",
            subsequent_indent=" " * (_LEFT + 4),
            break_on_hyphens=False,
        )
        for left, text in rows
    )
