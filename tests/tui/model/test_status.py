"""The dashboard gives each field of a status its declared type."""

from anchor.tui.model.status import parse_status
from tests.support.api.secured_app import SecuredApp
from tests.support.api.stores import running_store


def test_a_nodes_status_is_unchanged():
    with running_store() as store:
        status = SecuredApp(store).request("admin", "GET", "/status").json
    assert parse_status(status) == status


def test_a_field_of_another_type_becomes_null_or_empty():
    status = parse_status(
        {"term": "7", "role": 5, "leader_id": [], "disk": 1, "archive": "x", "commit_stall": 3}
        | {"uptime_seconds": 2, "sessions": True, "peers": [3, {"id": "b", "match_index": "x"}]}
    )
    assert (status["term"], status["role"], status["uptime_seconds"]) == (0, "", 2)
    assert (status["leader_id"], status["archive"], status["sessions"]) == (None, None, 0)
    assert (status["disk"]["full"], status["disk"]["free_inodes"]) == (False, None)
    assert [(peer["id"], peer["match_index"]) for peer in status["peers"]] == [("b", None)]
    assert "commit_stall" not in status
