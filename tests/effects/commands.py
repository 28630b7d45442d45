"""The rows of the subcommands and their aliases. A request is the arguments after the name."""

import re

from anchor.client import Client
from tests.effects.cases import GONE, NOTHING, QUEUED, Row, does, fails
from tests.support.cluster.processes import NodeProcess
from tests.support.ports import free_ports
from tests.support.waiting import eventually

_READ_ONLY = {
    "completion", "dashboard", "diff", "du", "endpoint health", "endpoint status", "example",
    "issuer list", "jobs", "leader", "list", "locks", "log", "ls", "member list", "members",
    "operator raft list-peers", "ready", "slow", "snapshot info", "snapshot inspect",
    "snapshot status", "status", "token list", "top", "user get", "user list", "user show", "watch",
    "witness status",
}  # fmt: skip
# These two would change this machine. tests/packaging runs them in one of its own.
NO_ROW = _READ_ONLY | {"install", "uninstall"}


def token_works(world, output):
    token = re.search(r"anchor_\S+", output)[0]
    with Client(world.node.url, ca=world.credentials["ca"], token=token) as client:
        return client.get("app/pool") == b"20"


def restored_node_has_the_keys(world, _output):
    ports = tuple(free_ports(2))
    node = NodeProcess("node1", ports, world.directory / "data", [], _secure_flag(world))
    node.tls_context, node.token = world.node.tls_context, world.node.token
    node.start()
    try:
        eventually("the restored node responds", node.status)
        with Client(node.url, timeout=60, **world.credentials) as client:
            return client.get("app/pool") == b"20"
    finally:
        node.kill_and_wait()


def _secure_flag(world):
    return f"--secure={world.certificates / 'node1'}"


POOL_5 = {"key app/pool": "5"}
POOL_10 = {"key app/pool": "10"}
NO_APP = {"key app/db/host": GONE, "key app/pool": GONE}
EXPORT = '{"key":"app/db/host","value":"db1"}\n{"key":"app/pool","value":"20"}\n'
NO_WEB1 = {"key services/web/web1-80": GONE}
RAN = {"file ran": "", "mode ran": "644"}
CONSUL = '[{"key": "app/pool", "value": "NQ=="}]'
SAVE, RESTORE = "snapshot save all.backup", "--id node1 $ports --dir"

KEYS = {
    "put": Row(
        fails("app/pool", "to store an empty value"),
        does("app/pol 5", {"key app/pol": "5"}),
        does("app/pool", POOL_5, body="5"),
        {
            "empty name": fails("'' 5", "key"),
            "secret": fails("vault/pw 5", "--allow-plain"),
            "condition": fails("app/pool 5 --if-absent", "exists"),
        },
    ),
    "kv put": Row(
        fails("app/pool", "''", body="5"),
        does("app/pol 5", {"key app/pol": "5"}),
        does("app/pool -", POOL_5, body="5"),
    ),
    "edit": Row(
        fails("VISUAL='cp blank' app/pool", "empty"),
        does("VISUAL='cp tree/pool' app/pol", {"key app/pol": "5"}),
        does("VISUAL='cp tree/pool' app/pool", POOL_5),
        {"mistyped editor": fails("VISUAL=no-such-editor app/pool", "no-such-editor")},
    ),
    "del": Row(
        fails("--prefix ''", "prefix"),
        does("app/pol", NOTHING),  # "Deleting a missing key is not an error."
        does("app/pool", {"key app/pool": GONE}),
        {
            "prefix": does("--prefix app/", NO_APP),
            "dry run": does("--prefix app/ --dry-run", NOTHING),
        },
    ),
    "kv delete": Row(
        fails("-recurse", "KEY"),
        does("-recurse ap/", NOTHING, says="0"),
        does("-recurse app/", NO_APP),
    ),
    "txn": Row(
        fails("", "JSON"),
        fails("", "than", body='{"than": [{"put": "app/pool", "value": "5"}]}'),
        does("", POOL_5, body='{"then": [{"put": "app/pool", "value": "5"}]}'),
    ),
    "import": Row(
        fails("- --format env --prefix app/", "empty"),
        fails("ap.env --prefix app/", "No such file"),
        does("app.env --prefix app/", POOL_5),
        {
            "empty export": does("-", NOTHING, says="0 lines"),
            "empty with prune": fails("blank --format env --prefix app/ --prune --yes", "no keys"),
            "prune": does("tree --prefix app/ --prune --yes", POOL_5 | {"key app/db/host": GONE}),
            "mistyped prefix": fails("app.jsonl --strip-prefix ap/ --prefix prod/", "ap/"),
            "Base64": fails("-", "Base64", body=CONSUL),
        },
    ),
    "kv import": Row(
        does("-", NOTHING, body="[]", says="0 elements"),
        fails("@ap.json", "No such file"),
        does("-", POOL_5, body=CONSUL),
    ),
    "copy": Row(
        fails("'' prod/ --yes", "empty"),
        fails("ap/ prod/ --yes --all", "ap/"),
        does("app/ prod/ --yes --all", {"key prod/pool": "20", "key prod/db/host": "db1"}),
        {
            "empty name": fails("app/ prod/ '' --yes", "no key matches"),
            "mistyped name": fails("app/ prod/ pol --yes", "pol"),
        },
    ),
    "undo": Row(
        fails("'' --yes", "revision"),
        fails("$last --prefix ap/ --yes", "ap/"),
        does("$last --yes", POOL_10),
        {"future": fails("${last}0 --yes", "revision")},
    ),
    "revert": Row(
        fails("'' --to $before --yes", "--all"),
        fails("ap/ --to $before --yes", "ap/"),
        does("app/ --to $before --yes", POOL_10),
        {
            "unchanged": does("prod/ --to $before --yes", NOTHING),
            "repeated": does(
                "new/ --to $before --yes", NOTHING, after=["put new/a 1", "del new/a"]
            ),
        },
    ),
    "compact": Row(
        fails("--to '' --yes", "--to"),
        fails("--to ${last}0 --yes", "revision"),
        does("--to $last --yes", {"history": "from $last"}),
    ),
    "reencrypt": Row(
        fails("vault/ --identity own --recipients-file blank", "blank"),
        fails("valt/ --identity own --recipient $other", "valt/"),
        does("vault/ --identity own --recipient $other", {"key vault/pw": "<pw for other>"}),
        {
            "file": does(
                "--file secret.env --identity own --recipient $other",
                {"file secret.env": "PW=<pw for other>\n"},
            ),
            "file without secrets": fails(
                "--file app.env --identity own --recipient $other", "app.env"
            ),
            "wrong identity": fails("vault/ --identity other --recipient $other", "vault/pw"),
        },
    ),
    "bench": Row(
        fails("--duration ''", "--duration"),
        fails("--prefx app/", "--prefx"),
        does("--prefix app/ --duration 1s --clients 1 --max-bytes 4KiB", {"passing app/*": "*"}),
    ),
}

FILES = {
    "export": Row(
        does("--prefix none/ new", {"file new": ""}, says="0 keys"),
        fails("--prefix ap/ app.jsonl", "--allow-empty"),
        does(
            "--prefix app/ app.jsonl",
            {"file app.jsonl": EXPORT, "mode app.jsonl": "640"},
            says="640",
        ),
        {
            "empty name": fails("--prefix app/ ''", "file"),
            "other format": fails("--prefix app/ app.env", "--format"),
            "identity": fails("--prefix app/ own", "not an export"),
            "mistyped with format": fails("--prefix ap/ --format env app.env", "--allow-empty"),
            "directory": does(
                "--prefix app/ --format dir tree",
                {"file tree/pool": "20", "file tree/db/host": "db1"},
            ),
            "appended secret": fails(
                "--prefix vault/ --format env --identity own >> app.env", "chmod"
            ),
        },
    ),
    "kv export": Row(
        does("'' > blank", {"file blank": f"{EXPORT}*"}),
        does("ap/", NOTHING),
        does("app/ > app.jsonl", {"file app.jsonl": EXPORT}),
    ),
    "get": Row(
        fails("'' > blank", "key"),
        fails("vault/pv --identity own > blank", "not found"),
        does(
            "vault/pw --identity own > blank", {"file blank": "pw", "mode blank": GONE}, says="600"
        ),
        {"log": does("vault/pw --identity own >> app.env", {"file app.env": "pool=5\npw"})},
    ),
    "encrypt": Row(
        fails("--recipient $own > blank", "empty"),
        fails("--recipient ${own}x > blank", "--recipient", body="pw"),
        does("--recipient $own > blank", {"file blank": "<pw for own>\n"}, body="pw"),
    ),
    "decrypt": Row(
        fails("--identity own > blank", "0 encrypted values"),
        fails("--file secrt.env --identity own > blank", "No such file"),
        does(
            "--file secret.env --identity own > blank",
            {"file blank": "PW=pw\n", "mode blank": GONE},
        ),
    ),
    "keygen": Row(
        fails("''", "usage"),
        fails("kyes/new", "kyes"),
        fails("own", "exists"),
        {"new": does("new", {"file new": "*AGE-SECRET-KEY-*"}, says="age1")},
    ),
    "sync": Row(
        fails("app/ --once --to app.env --template blank --validate", "is empty"),
        fails("ap/ --once --to app.env", "--allow-empty"),
        does("app/ --once --to app.env", {"file app.env": "DB_HOST=db1\nPOOL=20\n"}),
        {"secret": fails("vault/ --once --to app.env --identity own", "chmod")},
    ),
    "exec": Row(
        fails("app/ --cache '' -- touch ran", "empty"),
        fails("ap/ --cache cache -- touch ran", "--allow-empty"),
        does("app/ --cache app.env -- touch ran", RAN, says="app.env is not a cache"),
        {"new": does("app/ --cache cache -- touch ran", RAN | {"file cache": "*DB_HOST*"})},
    ),
    "doctor": Row(
        fails("--bundle ''", "--bundle"),
        fails("--bundle tre/bundle.tar.gz", "tre"),
        does("--bundle blank", {"file blank": "\x1f*", "mode blank": "640"}),  # gzip
    ),
    "snapshot save": Row(
        fails("''", "empty"),
        fails("tre/all.backup", "tre"),
        does("blank", {"file blank": "*app/db/host*", "mode blank": "640"}, says="640"),
        {"redirected": does("- > blank", {"file blank": "*app/db/host*", "mode blank": GONE})},
    ),
    "snapshot restore": Row(
        fails(f"blank {RESTORE} data", "blank"),
        fails(f"al.backup {RESTORE} data", "al.backup", after=[SAVE]),
        fails(f"all.backup {RESTORE} tree", "tree", after=[SAVE]),
        {
            "new": does(
                f"all.backup {RESTORE} data",
                {"file data/*": "*"},
                after=[SAVE],
                check=restored_node_has_the_keys,
            ),
        },
    ),
    "recover": Row(
        fails("--dir '' --yes", "--dir"),
        fails("--dir dta --members n1=127.0.0.1:$port --yes", "dta"),
        fails("--dir tree --members n1=127.0.0.1:$port --yes", "tree"),
    ),
}

# The command starts before its key is written. Of the instances, only a new one has this field.
UNTIL_REGISTERED = (
    """sh -c 'until "$@" | grep Addr; do :; done' sh $program get --prefix services/"""
)
LEFT_EARLY = {
    "key instance-states/*/record": '*"lost"*soon after its start*',
    "* instance-states/*": "*",  # A standby key may pass before the record is final.
}

PROGRAMS = {
    "lock": Row(
        fails("'' -- touch ran", "empty"),
        does("hold --value me -- touch ran", RAN | {"passing hold/*": "me"}),
        fails("held --wait 0 -- touch ran", "is held", changes=QUEUED),
    ),
    "elect": Row(
        fails("'' -- touch ran", "empty"),
        does("hold --value me -- touch ran", RAN | {"passing hold/*": "me"}),
        fails("held --wait 0 -- touch ran", "is held", changes=QUEUED),
    ),
    "cron": Row(
        fails("job '' -- touch ran", "5 fields"),
        fails("job @dayly -- touch ran", "@dayly"),
        fails("job '@every 1s' -- touch ran", "holds other data", after=["put job.ticks 5"]),
    ),
    "register": Row(
        fails("'' web2:80 -- touch ran", "name"),
        fails("web web2 -- touch ran", "web2"),
        does(f"web web1:80 -- {UNTIL_REGISTERED}", {"key services/web/web1-80": GONE} | LEFT_EARLY),
        {
            "new": does(
                f"web web2:80 -- {UNTIL_REGISTERED}",
                {"passing services/web/web2-80": "*"} | LEFT_EARLY,
            )
        },
    ),
    "services": Row(
        fails("web '' --maintenance repair", "no such instance"),
        fails("wep web1:80 --maintenance repair", "no such instance"),
        does("web web1:80 --maintenance repair", NO_WEB1 | {"key */web1-80/*": "*repair*"}),
    ),
    "rollout": Row(
        fails("'' --retry", "empty"),
        fails("rollouts/shp --retry", "rollouts/shp"),
        does("rollouts/shop --retry", {"key rollouts/shop/attempts/1": GONE}),
    ),
}

ISSUER = "--audience b --keys keys.json"
N1 = {"file pki/n1/node.key": "*PRIVATE KEY*"}

ACCESS = {
    "user grant": Row(
        fails("ann --read ''", "--read"),
        does("an --read app/", {"user an": "read app/"}),  # "Creates the user if necessary"
        does("ann --write app/", {"user ann": "read app/, write app/"}),
        {"no permission": fails("ann", "--read")},
    ),
    "user revoke": Row(
        fails("ann --read ''", "no such grant"),
        fails("bos --admin", "bos"),
        does("ann --read app/", {"user ann": ""}),
        {
            "mistyped prefix": fails("ann --read ap/", "ap/"),
            "through a role": fails("cy --read prod/", "prod/"),
            "still root": fails("boss --admin", "role root", changes={"user boss": "role root"}),
        },
    ),
    "user remove": Row(
        fails("''", "name is empty"),
        fails("an", "no user"),
        does("ann", {"user ann": GONE, "tokens ann": GONE}),
    ),
    "user unblock": Row(
        fails("''", "name is empty"),
        fails("corp:bop", "not blocked"),
        does("corp:bob", {"blocked corp:bob": GONE}),
    ),
    "token new": Row(
        fails("'' --read app/", "name"),
        does("an", {"user an": "", "tokens an": "1"}),
        does("ann", {"tokens ann": "2"}, check=token_works),
        {
            "new": does(
                "dee --read app/", {"user dee": "read app/", "tokens dee": "1"}, check=token_works
            ),
            "other permissions": fails("ann --write app/", "other permissions"),
        },
    ),
    "token revoke": Row(
        fails("''", "name is empty"),
        fails("0123456789abcdef", "no token"),
        does("$token", {"tokens ann": GONE}),
    ),
    "issuer add": Row(
        fails("corp https://corp.invalid --audience b --keys blank", "not JSON"),
        does(f"crop https://crop.invalid {ISSUER}", {"issuer crop": "https://crop.invalid for b"}),
        does(f"corp https://corp.invalid {ISSUER}", {"issuer corp": "https://corp.invalid for b"}),
    ),
    "issuer remove": Row(
        fails("''", "name is empty"),
        fails("crop", "no issuer"),
        does("corp", {"issuer corp": GONE}),
    ),
    "secure new": Row(
        fails("new --node ''", "--node"),
        fails("new --nod n1", "--nod"),
        fails("pki --node n1=host1", "pki"),
        {
            "new": does(
                "new --node n1=host1", {"file new/*": "*", "file new/n1/node.crt": "*host1*"}
            )
        },
    ),
    "secure add": Row(
        fails("pki", "--node"),
        fails("pk --node n2=host2", "pk"),
        does("pki --node n1=host2", N1 | {"file pki/n1/node.crt": "*host2*"}),
    ),
    "secure renew": Row(
        fails("''", "empty"),
        fails("pk", "pk"),
        does("pki", N1 | {"file pki/n1/node.crt": "CN=n1*"}),
    ),
    "secure rotate": Row(
        fails("''", "empty"),
        fails("pk", "pk"),
        does("pki", {"file pki/*ca.crt": "*#*\n*#*", "file pki/ca.key": "*END*END*"}),  # two CAs
        {"skipped step": fails("pki --step 3", "step")},
    ),
    "secure admin": Row(
        fails("''", "empty"),
        does("pk", {"file pk/*": "*"}, says="pk/admin.token"),  # for nodes with another CA
        does("pki", {"file pki/admin.token": "anchor_*", "file pki/*admin.hash": "*"}),
    ),
}

WITNESS = "witness set $directory/tree"

# The cluster has one node, so these rows show what a retry or a slip does.
CLUSTER = {
    "member add": Row(
        fails("'' $address", "an ID"),
        fails("nod1 $address", "node1"),
        does("node1 $address", NOTHING),  # "Safe to retry."
    ),
    "member remove": Row(
        fails("''", "an ID"),
        does("nod1", NOTHING, says="no such member"),  # "not an error", for the sake of retries
        fails("node1", "voter"),
    ),
    "member promote": Row(fails("''", "an ID"), fails("nod1", "nod1"), does("node1", NOTHING)),
    "leader transfer": Row(fails("''", "an ID"), fails("nod1", "nod1"), does("node1", NOTHING)),
    "witness set": Row(
        fails("''", "witness"),
        fails("$directory/tre/witness", "tre"),
        does("$directory/tree", {"witness": "$directory/tree", "* tree/anchor-record/*": "*"}),
    ),
    "witness reset": Row(
        fails("", "witness"),
        fails("tree", "usage", after=[WITNESS]),
        does(
            "", {"* tree/anchor-record/*": "*", "* tree/anchor-record/*.1/*": GONE}, after=[WITNESS]
        ),
    ),
    "witness remove": Row(
        does("", NOTHING),  # "Safe to retry."
        fails("tree", "usage", after=[WITNESS]),
        does("", {"witness": GONE, "* tree/anchor-record/*": GONE}, after=[WITNESS]),
    ),
    "backup confirm": Row(
        fails("''", "usage"),
        fails("tree", "usage"),
        does("", NOTHING, says="no member has found its location changed"),
    ),
}

ROWS = KEYS | FILES | PROGRAMS | ACCESS | CLUSTER
# An alias gets its subcommand's three cases, unless it reads its arguments differently.
_ALIASES = {
    "delete": "del", "rm": "del", "set": "put", "kv get": "get", "user delete": "user remove",
    "move-leader": "leader transfer", "operator raft transfer-leader": "leader transfer",
}  # fmt: skip
ROWS |= {alias: ROWS[name]._replace(more={}) for alias, name in _ALIASES.items()}
