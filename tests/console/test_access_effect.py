"""The access that the console says a change gains, loses and keeps, against the node's rules."""

import random
from itertools import product

import pytest

from anchor.api.auth.permissions_json import (
    describe_permissions,
    parse_grants,
    with_grants,
    without_grants,
)
from anchor.security.permissions import (
    Permissions,
    combine_permissions,
    prefix_range,
    single_key_range,
)

pytestmark = pytest.mark.system

NAMES = [bytes(each) for length in range(3) for each in product(b"a/\xff", repeat=length)]
KEYS = [name + rest for name in NAMES for rest in (b"", b"\0", b"z") if name + rest]
FLAGS = {"admin": "administers", "state": "sees_state", "compact": "compacts"}
PLAN = """async (cases) => {
  const { planOf } = await import("/ui/views/access/effect.js");
  return JSON.parse(JSON.stringify(cases.map((each) => planOf(...each))));
}"""


def random_permissions():
    ranges = [*map(prefix_range, NAMES), *map(single_key_range, NAMES[1:])]
    reads, writes = (tuple(random.sample(ranges, random.randrange(5))) for _ in range(2))
    return Permissions(reads, writes, **{name: random.random() < 0.15 for name in FLAGS.values()})


def random_case():
    """Return the permissions that the form showed, those entered, those stored now, and roles."""
    shown, wanted = random_permissions(), random_permissions()
    wanted = random.choice([wanted, with_grants(wanted, Permissions(shown.reads[1:]))])
    stored = random.choice([shown, shown, with_grants(shown, random_permissions()), wanted])
    roles = {f"role{number}": random_permissions() for number in range(random.randrange(3))}
    return shown, wanted, stored, roles


def as_arguments(shown, wanted, stored, roles):
    user = describe_permissions(stored) | {"roles": [*roles, "deleted"]}
    described = {name: describe_permissions(each) for name, each in roles.items()}
    described["of-others"] = describe_permissions(Permissions(administers=True))
    return [describe_permissions(shown), describe_permissions(wanted), user, described]


def allowed(*grants):
    """Return what the node allows with these grants, as pairs of a mode and a key."""
    effective = combine_permissions(grants)
    checks = {"read": effective.may_read, "write": effective.may_write}
    on_keys = {
        (mode, key) for mode in checks for key in KEYS if checks[mode](single_key_range(key))
    }
    return on_keys | {(flag, b"") for flag, name in FLAGS.items() if getattr(effective, name)}


def listed(entries):
    """Return what the entries of an effect stand for, in the same form."""
    pairs = set()
    for entry in entries:
        name = entry["name"].encode("latin-1")
        keys = [key for key in KEYS if key.startswith(name)] if entry["isPrefix"] else [name]
        covered = {(entry["mode"], key) for key in ([b""] if entry["mode"] in FLAGS else keys)}
        covered -= listed(entry.get("unchanged", []))
        assert covered, f"{entry} stands for nothing"
        pairs |= covered
    return pairs


def test_the_question_shows_exactly_what_the_request_changes(tabs, cluster):
    cases = [random_case() for _ in range(400)]
    page = tabs.open(cluster.nodes[0], "access")
    plans = page.evaluate(PLAN, [as_arguments(*case) for case in cases])
    for case, plan in zip(cases, plans, strict=True):
        shown, wanted, stored, roles = case
        grant, revoke = (parse_grants(plan["request"][each], each) for each in ("grant", "revoke"))
        result = without_grants(with_grants(stored, grant), revoke)
        before, after = (allowed(each, *roles.values()) for each in (stored, result))
        gained, lost, kept = (listed(plan["effect"][each]) for each in ("gained", "lost", "kept"))
        assert (gained, lost) == (after - before, before - after), case
        assert kept <= before & after, case
        for revoked in (Permissions((each,)) for each in revoke.reads):
            assert allowed(revoked) <= kept or allowed(revoked) & lost, case
        assert stored != shown or allowed(result) == allowed(wanted), case
