"""Rights where the disk is full: they bind as ever, and whoever is to lose one loses it."""

from __future__ import annotations

import json
import os
import ssl
from base64 import b64encode
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING

from tests.cluster.processes import Cluster, NodeProcess, eventually
from tests.cluster.secure import ask, new_token
from tests.cluster.test_disks import MIB, fill, small_disk, status_of
from tests.security.folders import made_in

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


@contextmanager
def secure_on_small_disks(tmp_path: Path, count: int) -> Iterator[Cluster]:
    """Run nodes that are asked by the administrator."""
    names = [f"node{number + 1}" for number in range(count)]
    folder = made_in(tmp_path / "s", *names)
    cluster = Cluster(tmp_path, count)
    with ExitStack() as stack:
        for node in cluster.nodes:
            stack.enter_context(small_disk(node.directory, 160))
            node._flags = (*node._flags, f"--secure={folder / node.node_id}")
            node.trust = ssl.create_default_context(cafile=folder / "ca.crt")
            node.token = (folder / "admin.token").read_text().strip()
        stack.callback(cluster.kill_all)
        cluster.start()
        yield cluster


def change(node: NodeProcess, name: str, **changes: object) -> int:
    """Have the administrator change a user's rights; gives the status."""
    return node.request("POST", f"/users/{name}", json.dumps(changes).encode())[0]


def test_with_room_for_deletions_only_rights_are_judged_and_changed(tmp_path: Path) -> None:
    """Who may not write is told that, and not that there is no room."""
    with secure_on_small_disks(tmp_path, 1) as cluster:
        (node,) = cluster.nodes
        billing = new_token(node, "billing", "app/")["token"]
        deploy = new_token(node, "deploy", "app/")
        for key in "abc":
            assert ask(node, billing, "PUT", f"/kv/app/{key}", "v") == 200
            assert node.request("PUT", f"/kv/{key}", b"v")[0] == 200
        filling = fill(node)
        os.truncate(filling, filling.stat().st_size - 15 * MIB)
        eventually("it is full", lambda: ask(node, billing, "PUT", "/kv/app/a", "v") == 507)

        def answers(token: str) -> list[int]:
            asked = (("PUT", "/kv/app/x"), ("PUT", "/kv/x"), ("DELETE", "/kv/a"), ("GET", "/kv/a"))
            return [ask(node, token, *request) for request in asked]

        assert answers(billing) == [507, 403, 403, 403]
        for key, status, of_etcd in (("app/x", 507, 429), ("x", 403, 403)):
            transaction = json.dumps({"then": [{"put": key, "value": "v"}]})
            assert ask(node, billing, "POST", "/txn", transaction) == status
            put = json.dumps({"key": b64encode(key.encode()).decode(), "value": "dg=="})
            assert ask(node, billing, "POST", "/v3/kv/put", put) == of_etcd
        assert answers("wrong") == [401, 401, 401, 401]
        assert ask(node, billing, "GET", "/kv/app/a") == 200
        assert ask(node, billing, "DELETE", "/kv/app/a") == 200

        assert node.request("DELETE", f"/tokens/{deploy['id']}")[0] == 200
        assert answers(deploy["token"]) == [401, 401, 401, 401]
        assert change(node, "billing", revoke={"write": [{"prefix": "app/"}]}) == 200
        assert ask(node, billing, "DELETE", "/kv/app/b") == 403
        assert ask(node, billing, "PUT", "/kv/app/b", "v") == 403
        assert ask(node, billing, "GET", "/kv/app/b") == 200
        # Somebody has to be let in who makes room.
        assert change(node, "billing", grant={"write": [{"prefix": "app/b"}]}) == 200
        assert ask(node, billing, "DELETE", "/kv/app/b") == 200
        assert ask(node, new_token(node, "cleaning", "")["token"], "DELETE", "/kv/b") == 200

        node.kill()
        node.start()
        eventually("it leads", lambda: status_of(node)["role"] == "leader")
        assert answers(deploy["token"]) == [401, 401, 401, 401]
        assert ask(node, billing, "PUT", "/kv/app/c", "v") == 403
        assert node.request("DELETE", "/users/billing")[0] == 200
        assert ask(node, billing, "GET", "/kv/app/c") == 401


def test_a_node_without_any_room_serves_nobody_who_has_lost_the_right(tmp_path: Path) -> None:
    """It cannot hear of that, but knows that it has not heard all; with room again it says so."""
    with secure_on_small_disks(tmp_path, 3) as cluster:
        other = cluster.leader()
        full = next(node for node in cluster.nodes if node is not other)
        billing, deploy = (new_token(other, name, "app/") for name in ("billing", "deploy"))
        assert ask(full, billing["token"], "PUT", "/kv/app/k", "v") == 200
        assert ask(full, deploy["token"], "GET", "/kv/app/k") == 200
        filling = fill(full)
        eventually("it says so", lambda: "next to nothing is left" in full.log_path.read_text())
        as_it_is = {"Authorization": f"Bearer {deploy['token']}", "X-Consistency": "stale"}
        assert full.request("GET", "/kv/app/k", None, as_it_is)[0] == 200
        # Before it refuses anybody it waits for what is new; and there may be what it cannot have.
        assert ask(full, "wrong", "GET", "/kv/app/k") in {401, 503, 504}
        assert ask(full, deploy["token"], "DELETE", "/kv/k") in {403, 503, 504}
        assert full.request("DELETE", f"/tokens/{deploy['id']}")[0] in {503, 504, 507}
        eventually(
            "it is gone", lambda: other.request("DELETE", f"/tokens/{deploy['id']}")[0] < 500
        )
        assert ask(other, deploy["token"], "GET", "/kv/app/k") == 401
        assert ask(full, deploy["token"], "GET", "/kv/app/k") in {401, 503, 504}
        assert ask(full, deploy["token"], "DELETE", "/kv/app/k") in {401, 503, 504, 507}
        filling.unlink()
        eventually("it hears", lambda: ask(full, deploy["token"], "GET", "/kv/app/k") == 401)
        eventually("it serves", lambda: ask(full, billing["token"], "GET", "/kv/app/k") == 200)
