"""The guard against plain text looks at every key, however many there are."""

import json

import pytest

from tests.cli.commands.secrets.secret_keys import ann, key
from tests.support.cli.in_process import anchor, app, client, endpoint

__all__ = ["anchor", "ann", "app", "client", "endpoint", "key"]

pytestmark = pytest.mark.system


@pytest.mark.parametrize(
    ("keys_before", "is_prefix_empty"),
    [(128, True), (4096, True), (4096, False), (4096 + 128, True)],
    ids=["a batch", "a skipped group", "a checked group", "a group and a batch"],
)
def test_an_import_stops_at_a_secret_after_many_new_keys(
    anchor, client, app, key, tmp_path, keys_before, is_prefix_empty
):
    secret = client.get(key)
    if not is_prefix_empty:
        client.put(f"{app}new/other", "plain")
    keys = [*(f"{app}new/{number:04}" for number in range(keys_before)), key]
    file = tmp_path / "keys.jsonl"
    file.write_text("".join(json.dumps({"key": each, "value": "plain"}) + "\n" for each in keys))
    done = anchor("import", file)
    assert (done.code, client.get(key), client.get(keys[0])) == (4, secret, None)
    assert f"{key} is encrypted, and plain text would replace it" in done.err
