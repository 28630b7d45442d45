"""The rows of the HTTP routes. A request is the target."""

import json

from anchor.etcd import etcd_pb2 as pb
from tests.effects.cases import GONE, NOTHING, Row, does, fails

NO_ROW = {
    "POST /syntax",  # only checks a value
    *(f"{method} /v2/{{path:path}}" for method in ("PUT", "POST", "DELETE")),  # always an error
}

POOL_5 = {"key app/pool": "5"}
NODE = '{"id": "node1", "addr": "$address"}'
ISSUER = '{"url": "https://corp.invalid", "audiences": ["b"], "keys": $key_set}'
READ_APP = '{"read": [{"prefix": "app/"}]}'
WITNESS = "witness set $directory/tree"

_PUT = Row(
    does("/kv/app/pool", {"key app/pool": ""}),  # The body is the value.
    fails("/kv/app/pool?tll=5", "400", body="5"),
    does("/kv/app/pool", POOL_5, body="5"),
)


def _gateway(root):
    return Row(
        fails(f"{root}/kv/put", "key is not provided", body="{}"),
        fails(f"{root}/kv/putt", "404", body='{"key": "YXBwL3Bvb2w=", "value": "NQ=="}'),
        does(f"{root}/kv/put", POOL_5, body='{"key": "YXBwL3Bvb2w=", "value": "NQ=="}'),
    )


def logging_out(typo=""):
    def request(world):
        ann = {"name": "ann", "password": "pw"}
        world.caller.grpc("user_change_password", pb.AuthUserChangePasswordRequest(**ann))
        login = json.dumps(ann)
        _, response = world.caller.http1("POST", "/v3/auth/authenticate?revocable=true", login, {})
        world.variables["login"] = f"Bearer {json.loads(response)['token']}"
        assert not is_logged_out(world)
        return "/logout", {"Authorization": world.variables["login"] + typo}

    return request


def is_logged_out(world, _output=""):
    headers = {"Authorization": world.variables["login"]}
    return world.caller.http1("GET", "/kv/app/pool", None, headers)[0] == 401


ROWS = {
    "PUT /kv/{key}": _PUT,
    "POST /kv/{key}": _PUT,
    "DELETE /kv/{key}": Row(
        fails("/kv/", "400"),
        does("/kv/app/pol", NOTHING),
        does("/kv/app/pool", {"key app/pool": GONE}),
    ),
    "POST /kv": Row(
        does("/kv", NOTHING),
        fails("/kv", "400", body='{"key": "app/pool", "valeu": "5"}\n'),
        does("/kv", POOL_5, body='{"key": "app/pool", "value": "5"}\n'),
    ),
    "DELETE /kv": Row(
        fails("/kv", "400"),
        fails("/kv?prefx=app/", "400"),
        does("/kv?prefix=app/", {"key app/db/host": GONE, "key app/pool": GONE}),
        {"empty prefix": fails("/kv?prefix=", "400")},
    ),
    "POST /txn": Row(
        fails("/txn", "400"),
        fails("/txn", "than", body='{"than": [{"put": "app/pool", "value": "5"}]}'),
        does("/txn", POOL_5, body='{"then": [{"put": "app/pool", "value": "5"}]}'),
    ),
    "POST /compact": Row(
        fails("/compact", "400"),
        fails("/compact", "newest revision", body='{"revision": ${last}0}'),
        does("/compact", {"history": "from $last"}, body='{"revision": $last}'),
    ),
    "POST /erase": Row(
        fails("/erase", "400"),
        fails("/erase", "newest revision", body='{"revision": ${last}0}'),
        does(
            "/erase",
            {"history": "from *", "passing anchor-erase-*": ""},
            body='{"revision": $last}',
        ),
    ),
    "POST /sessions": Row(
        does("/sessions", NOTHING, says='"ttl_seconds": 60'),
        fails("/sessions", "ttl_second", body='{"ttl_second": 5}'),
        fails("/sessions", "400", body='{"session": "$session"}'),
    ),
    "DELETE /sessions/{session}": Row(
        fails("/sessions/", "404"),
        fails(f"/sessions/{'1' * 32}", "session"),
        does("/sessions/$session", {"lease session": GONE}),
    ),
    "POST /sessions/{session}/keepalive": Row(
        fails("/sessions//keepalive", "40"),
        fails(f"/sessions/{'1' * 32}/keepalive", "session"),
        does("/sessions/$session/keepalive", NOTHING, says='"ttl_seconds": 600'),
    ),
    "POST /bench": Row(
        fails("/bench", "400", body='{"max_bytes": 0}'),
        fails("/bench", "prefx", body='{"prefx": "app/"}'),
        does(
            "/bench",
            {"passing app/*": "*"},
            body='{"prefix": "app/", "duration_seconds": 1, "clients": 1, "max_bytes": 4096}',
        ),
    ),
    "POST /users/{name}": Row(
        does("/users/ann", NOTHING, body="{}"),
        fails("/users/bos", "no user", body='{"revoke": {"admin": true}}'),
        does("/users/ann", {"user ann": ""}, body=f'{{"revoke": {READ_APP}}}'),
        {"grant": does("/users/dee", {"user dee": "read app/"}, body=f'{{"grant": {READ_APP}}}')},
    ),
    "DELETE /users/{name}": Row(
        fails("/users/", "404"),
        fails("/users/an", "no user"),
        does("/users/ann", {"user ann": GONE, "tokens ann": GONE}),
    ),
    "DELETE /users/{name}/block": Row(
        fails("/users//block", "404"),
        fails("/users/corp:bop/block", "not blocked"),
        does("/users/corp:bob/block", {"blocked corp:bob": GONE}),
    ),
    "POST /users/{name}/tokens": Row(
        does("/users/ann/tokens", {"tokens ann": "2"}),
        does("/users/an/tokens", {"user an": "read app/", "tokens an": "1"}, body=READ_APP),
        fails("/users/ann/tokens", "user_exists", body='{"admin": true}'),
    ),
    "DELETE /tokens/{token_id}": Row(
        fails("/tokens/", "404"),
        fails("/tokens/0123456789abcdef", "no token"),
        does("/tokens/$token", {"tokens ann": GONE}),
    ),
    "POST /logout": Row(
        fails("/logout", "token revoke"),  # with a stored token
        fails(logging_out("x"), "401", check=lambda world, _: not is_logged_out(world)),
        does(logging_out(), NOTHING, check=is_logged_out),
    ),
    "PUT /issuers/{name}": Row(
        fails("/issuers/corp", "400"),
        does("/issuers/crop", {"issuer crop": "https://corp.invalid for b"}, body=ISSUER),
        does("/issuers/corp", {"issuer corp": "https://corp.invalid for b"}, body=ISSUER),
    ),
    "DELETE /issuers/{name}": Row(
        fails("/issuers/", "404"),
        fails("/issuers/crop", "no issuer"),
        does("/issuers/corp", {"issuer corp": GONE}),
    ),
    "POST /leader": Row(
        fails("/leader", "400", body='{"id": ""}'),
        fails("/leader", "nod1", body='{"id": "nod1"}'),
        does("/leader", NOTHING, body='{"id": "node1"}', says="node1"),
    ),
    "POST /members": Row(
        fails("/members", "no voter", body="[]"),
        fails("/members", "member", body=f'{{"member": [{NODE}]}}'),
        does("/members", NOTHING, body=f"[{NODE}]"),
    ),
    "POST /members/{member_id}/promote": Row(
        fails("/members//promote", "40"),
        fails("/members/nod1/promote", "nod1"),
        does("/members/node1/promote", NOTHING),
    ),
    "POST /join": Row(
        fails("/join", "400"),
        fails("/join", "node1", body=NODE.replace("node1", "nod1")),
        does("/join", NOTHING, body=NODE),
    ),
    "POST /remove": Row(
        fails("/remove", "400"),
        does("/remove", NOTHING, body='{"id": "nod1"}'),  # for the sake of retries
        fails("/remove", "voter", body='{"id": "node1"}'),
    ),
    "PUT /witness": Row(
        fails("/witness", "400"),
        fails("/witness", "tre", body='{"location": "$directory/tre/witness"}'),
        does(
            "/witness",
            {"witness": "$directory/tree", "* tree/anchor-record/*": "*"},
            body='{"location": "$directory/tree"}',
        ),
    ),
    "DELETE /witness": Row(
        does("/witness", NOTHING),
        fails("/witness", "forse", body='{"forse": true}', after=[WITNESS]),
        does("/witness", {"witness": GONE, "* tree/anchor-record/*": GONE}, after=[WITNESS]),
    ),
    "POST /witness/reset": Row(
        fails("/witness/reset", "witness"),
        fails("/witness/reset", "forse", body='{"forse": true}', after=[WITNESS]),
        does(
            "/witness/reset",
            {"* tree/anchor-record/*": "*", "* tree/anchor-record/*.1/*": GONE},
            after=[WITNESS],
        ),
    ),
    "POST /backup/confirm": Row(
        does("/backup/confirm", NOTHING, says='"confirmed": []'), None, None
    ),
    # The gateway calls the functions that ``rpcs`` covers.
    "POST /v3/{call:path}": _gateway("/v3"),
    "POST /v3beta/{call:path}": _gateway("/v3beta"),
}
