"""The spellings of etcdctl and Consul."""

import re
import shlex

import pytest

from anchor.cli.commands.installation.completion import all_commands
from anchor.cli.options.options import NODE_OPTIONS
from anchor.cli.parse import parse_command_line
from anchor.cli.parse.actions import RunNode, UsageErrors
from anchor.cli.parse.aliases import COMMAND_ALIASES, COMMAND_HINTS


def plan(line):
    return parse_command_line(shlex.split(line), {}, "anchor")


@pytest.mark.parametrize(
    ("foreign", "own"),
    [
        ("member list --json", "members --json"),
        ("--endpoints a:1 --command-timeout=3s member list", "members --endpoints a:1 --timeout 3"),
        ("--cacert /c endpoint health", "ready --ca /c"),
        ("endpoint status", "status"),
        ("member list -w table", "members"),
        ("--write-out=table snapshot status f", "snapshot info f"),
        ("get app/ --prefix=true", "get --prefix app/"),
        ("del app/ --prefix=false", "del app/"),
        ("export --prefix=true", "export --prefix true"),
        ("ls --prefix app/", "ls app/"),
        ("delete delete", "del delete"),
        ("delete -- -recurse", "del -- -recurse"),
        ("move-leader n2", "leader transfer n2"),
        (
            "get k --rev 3 --consistency=s --print-value-only",
            "get k --revision 3 --consistency stale",
        ),
        ("kv get -stale -http-addr=a:1 k", "get k --consistency stale --endpoints a:1"),
        ("kv get -recurse app/", "get --prefix app/"),
        ("kv get -recurse", "get --prefix ''"),
        ("kv delete -recurse=true app/", "del --prefix app/"),
        ("kv delete -recurse=false app/", "del app/"),
        ("kv put kv put", "put kv put"),
        ("kv put k -", "put k -"),
        ("kv put -- k -1", "put -- k -1"),
        ("kv export app/", "export --prefix app/"),
        ("kv export", "export"),
        ("kv import @f.json", "import f.json"),
        ("snapshot status f", "snapshot info f"),
        ("snapshot restore f --name a --data-dir /d", "snapshot restore f --id a --dir /d"),
        ("kv get -help", "get --help"),
        ("help member list", "members --help"),
        ("version", "--version"),
    ],
)
def test_an_alias_has_the_plan_of_the_command(foreign, own):
    assert not isinstance(plan(own), UsageErrors)
    assert plan(foreign) == plan(own)


@pytest.mark.parametrize(
    ("line", "hint"),
    [
        ("kv put k @f", "put KEY < f"),
        ("kv put -cas -modify-index=3 k v", "'txn'"),
        ("kv get -keys app/", "'ls PREFIX'"),
        ("kv import '[{}]'", "@FILE"),
        ("kv delete -recurse ''", "would delete all keys"),
        ("kv delete -recurse=maybe k", "true or false"),
        ("kv", "kv get, kv put"),
        ("endpoint", "endpoint status or endpoint health"),
        ("-w json member list", "--json"),
        ("watch k --rev 3", "--since"),
        ("get k --prefix --limit 3", "head -n"),
        (
            "--user root:x --dial-timeout 3s get k",
            "ANCHOR_TOKEN\n--dial-timeout: unknown flag; use",
        ),
        ("endpoint status --cluster -w table", "'members'"),
        ("-name a", "use --id"),
        ("install --name a", "use --id"),
        ("snapshot restore f --name a --initial-advertise-peer-urls u", "use --advertise"),
        ("lease grant 5", "--ttl"),
        ("user add ann", "token new"),
        ("get k -w table", "--json"),
        ("del --prefix=app/", "--prefix: takes no value"),
        ("--json foo get", "foo: unknown subcommand"),
    ],
)
def test_a_spelling_with_another_meaning_gets_a_hint(line, hint):
    assert hint in "\n".join(plan(line).lines)


@pytest.mark.parametrize("before", ["-x", "--prefix kv", "--ttl", "x", "--json"])
def test_the_typed_word_is_never_suggested(before):
    for word in ("get", "status", "delete", "--help=1", "--version=1"):
        errors = getattr(plan(f"{before} {word}"), "lines", ())
        assert not any(line.endswith(f"mean {line.partition(':')[0]}?") for line in errors)


KUBEADM = """
--advertise-client-urls=https://192.0.2.1:2379 --cert-file=server.crt --client-cert-auth=true
--data-dir=/var/lib/etcd --experimental-initial-corrupt-check=true
--experimental-watch-progress-notify-interval=5s
--initial-advertise-peer-urls=https://192.0.2.1:2380 --initial-cluster=a=https://192.0.2.1:2380
--key-file=server.key --listen-client-urls=https://127.0.0.1:2379,https://192.0.2.1:2379
--listen-metrics-urls=http://127.0.0.1:2381 --listen-peer-urls=https://192.0.2.1:2380 --name=a
--peer-cert-file=peer.crt --peer-client-cert-auth=true --peer-key-file=peer.key
--peer-trusted-ca-file=ca.crt --snapshot-count=10000 --trusted-ca-file=ca.crt
"""


def test_kubeadms_flags_are_all_translated_to_flags_of_a_node():
    own = {option.flag for option in NODE_OPTIONS}
    hints = dict(line.split(": is a flag of etcd; ") for line in plan(KUBEADM).lines)
    assert hints.keys() == {word.partition("=")[0] for word in KUBEADM.split()} - own
    assert set(re.findall(r"--[a-z-]+", " ".join(hints.values()))) <= own


def test_a_setting_of_etcd_is_translated(tmp_path):
    (tmp_path / "a.toml").write_text('name = "a"')
    assert "name: is a setting of etcd; use --id" in plan(f"--config {tmp_path}/a.toml").lines[0]


@pytest.mark.parametrize(
    "line",
    [
        "put k v --limit", "dashboard --name", "--verbose", "--log-file", "--ip", "start", "stop",
        "--unsecure", "del k --no-prefix", "unlock a", "deregister a", "patch k", "--sort",
    ],
)  # fmt: skip
def test_a_poor_match_gets_no_hint(line):
    assert plan(line).lines[0].endswith((": unknown flag", ": unknown subcommand"))


@pytest.mark.parametrize(
    ("typo", "meant"),
    [
        ("--idr", "--dir"), ("--hist", "--host"), ("-port", "--port"), ("--quota", "--quota-bytes"),
        ("--directory", "--dir"), ("get k --prefx", "--prefix"), ("gte k", "get"), ("sl", "ls"),
        ("tokne new a", "token"), ("tatus", "status"),
    ],
)  # fmt: skip
def test_a_typo_gets_a_hint(typo, meant):
    assert plan(typo).lines[0].endswith(f"did you mean {meant}?")


def test_values_and_commands_are_not_rewritten():
    assert isinstance(plan("--id delete"), RunNode)
    assert plan("put member list").operands == ("member", "list")
    locked = plan("lock l --value -stale -- consul kv get -recurse")
    assert locked.options == {"value": "-stale"}
    assert locked.command == ("consul", "kv", "get", "-recurse")


def test_no_alias_or_hint_hides_a_command():
    assert not all_commands().keys() & {*COMMAND_ALIASES, *COMMAND_HINTS}
    assert set(COMMAND_ALIASES.values()) <= all_commands().keys()
