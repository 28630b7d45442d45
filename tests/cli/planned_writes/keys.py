"""Writes and reads the keys of a test."""

import json


def state(client, prefix):
    return {entry.key[len(prefix) :]: entry.value for entry in client.items(prefix)}


def newest(client):
    return client.keys(limit=1).revision


def load(client, prefix, count, value="old"):
    """Write ``count`` numbered keys, and return the revision after them."""
    for start in range(0, count, 5000):
        numbers = range(start, min(count, start + 5000))
        lines = (json.dumps({"key": f"{prefix}{each:06}", "value": value}) for each in numbers)
        client.load("\n".join(lines).encode() + b"\n")
    return newest(client)


def agreeing_after(action):
    """Return an answer to the prompt that lets something happen first."""

    def answer():
        action()
        return b"y\n"

    return answer


def at_batch(number, action):
    return lambda current: action() if current == number else None


def interrupt():
    raise KeyboardInterrupt
