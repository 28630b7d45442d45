"""The rows of the Python client's methods. The asyncio client shares their code."""

from anchor.client import Key
from tests.effects.cases import GONE, NOTHING, QUEUED, Row, does, fails
from tests.support.waiting import eventually

NO_ROW = {
    "close", "diff", "entry", "events", "get", "items", "keys", "leader", "log", "members", "ping",
    "revision_at", "service", "status", "watch", "why_not_ready",
}  # fmt: skip


def entering(*arguments, **options):
    """Return a request that enters and leaves the method's result."""

    def request(method, _world):
        with method(*arguments, **options):
            pass

    return request


def caching(prefix, name):
    return lambda config, world: config(prefix, cache=world.directory / name).close()


def campaigning(name):
    return lambda election, world: entering("me", wait=False)(election(name).campaign, world)


def registering(register, world):
    with register("web", "web2:80"):
        eventually("the instance is registered", lambda: world.client.get("services/web/web2-80"))


def ticking(name):
    def request(ticks, _world):
        with ticks(name, 1) as times:
            next(times)

    return request


POOL_5 = {"key app/pool": "5"}
NO_POOL = {"key app/pool": GONE}

ROWS = {
    "put": Row(
        fails(("", "5"), "key"),
        does(("app/pol", "5"), {"key app/pol": "5"}),
        does(("app/pool", "5"), POOL_5),
    ),
    "put_if": Row(
        fails(("", "5", 0), "key"),
        fails(("app/pol", "5", "$index"), "PreconditionFailed"),
        does(("app/pool", "5", "$index"), POOL_5),
    ),
    "delete": Row(
        fails(("",), "key"),
        does(("app/pol",), NOTHING, says="False"),
        does(("app/pool",), NO_POOL, says="True"),
    ),
    "delete_if": Row(
        fails(("", "$index"), "key"),
        fails(("app/pol", "$index"), "PreconditionFailed"),
        does(("app/pool", "$index"), NO_POOL),
    ),
    "delete_prefix": Row(
        fails(("",), "prefix"),
        does(("ap/",), NOTHING, says="0"),
        does(("app/",), NO_POOL | {"key app/db/host": GONE}, says="2"),
    ),
    "txn": Row(
        does((), NOTHING),
        does(([Key("app/pol").version > 0], [Key("app/pool").put("5")]), NOTHING, says="False"),
        does(([Key("app/pool").version > 0], [Key("app/pool").put("5")]), POOL_5, says="True"),
    ),
    "txn_json": Row(
        fails((b"",), "JSON"),
        fails((b'{"than": []}',), "than"),
        does((b'{"then": [{"put": "app/pool", "value": "5"}]}',), POOL_5),
    ),
    "load": Row(
        does((b"",), NOTHING),
        fails((b'{"key": "app/pool", "valeu": "5"}\n',), "valeu"),
        does((b'{"key": "app/pool", "value": "5"}\n',), POOL_5),
    ),
    "config": Row(
        does(caching("none/", "cache"), {"file cache": "*"}),
        does(caching("app/", "tre/cache"), NOTHING),  # A fault of the cache is only logged.
        does(caching("app/", "app.env"), NOTHING),
    ),
    "lock": Row(
        fails(entering(""), "name"),
        does(entering("hold", value="me"), {"passing hold/*": "me"}),
        fails(entering("held", wait=False), "Locked", changes=QUEUED),
    ),
    "semaphore": Row(
        fails(entering("", 2), "name"),
        does(entering("hold", 2), {"passing hold/*": "*"}),
        fails(entering("held", 1, wait=False), "Locked", changes=QUEUED),
    ),
    "election": Row(
        fails(campaigning(""), "name"),
        does(campaigning("hold"), {"passing hold/*": "me"}),
        fails(campaigning("held"), "Locked", changes=QUEUED),
    ),
    "ticks": Row(
        fails(ticking(""), "name"),
        does(ticking("job"), {"key job.ticks": "*"}),
        fails(ticking("job"), "holds other data", after=["put job.ticks 5"]),
    ),
    "register": Row(
        fails(entering("", "web2:80"), "name"),
        fails(entering("web", "web2"), "web2"),
        does(registering, {"passing *services/web/web2-80*": '*"web2"*'}),
    ),
    "administer": Row(
        fails(("DELETE", ""), "Refused"),
        fails(("DELETE", "/user/ann"), "Refused"),
        does(("DELETE", "/users/cy"), {"user cy": GONE}),
    ),
    "join": Row(
        fails(("", "$address"), "id"),
        fails(("nod1", "$address"), "node1"),
        does(("node1", "$address"), NOTHING),
    ),
    "remove": Row(fails(("",), "id"), does(("nod1",), NOTHING), fails(("node1",), "voter")),
    "promote": Row(fails(("",), "Refused"), fails(("nod1",), "nod1"), does(("node1",), NOTHING)),
    "replace_members": Row(
        fails(([],), "no voter"),
        fails(([{"id": "node1", "adr": ""}],), "adr"),
        does(
            lambda replace, world: replace([{"id": "node1", "addr": world.node.address}]), NOTHING
        ),
    ),
    "transfer_leadership": Row(
        fails(("",), "voter"),
        fails(("nod1",), "nod1"),
        does(("node1",), NOTHING, says="node1"),
    ),
}
