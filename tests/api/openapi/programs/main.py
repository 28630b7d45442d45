"""Uses the generated Python client with the node at the URL in its argument."""

import sys

import openapi_client as anchor

client = anchor.ApiClient(anchor.Configuration(host=sys.argv[1]))
keys = anchor.KeysApi(client)

keys.put_key("app/flag", body=b"on", ttl="1h")
print("get", keys.get_key("app/flag").decode())

# After from_dict, the client sends null for each field that a comparison omits.
transaction = anchor.Transaction.from_dict(
    {
        "if": [
            {"key": "app/new/a", "version": 0},
            {"key": "app/flag", "version": {">": 0}, "value": {"!=": "off"}},
        ],
        "then": [
            {"get": "app/flag"},
            {"get": "missing"},
            {"put": "app/new/a", "value": "1"},
            {"delete": "app/old"},
        ],
        "else": [{"get": "app/new/a"}],
    }
)
for _ in range(2):
    result = anchor.TransactionsApi(client).transact(transaction)
    print("transaction", str(result.succeeded).lower(), result.results[0].actual_instance.value)

page = keys.list_keys(prefix="app/", delimiter="/", values=True)
key, group = (entry.actual_instance for entry in page.entries)
print("key", key.key, key.value)
print("prefix", group.prefix)

try:
    keys.get_key("missing")
except anchor.ApiException as error:
    print("missing", error.status)
print("leader", anchor.StatusApi(client).get_status().leader_id)
print("members", len(anchor.MembershipApi(client).list_members().members))
