"""The restore of a scheduled backup asks for ``--users`` exactly if access would return."""

import random
import shutil
from itertools import product
from types import SimpleNamespace

import pytest

from anchor.backup.replay.access_choice import CHOSEN_FOR
from anchor.cli.parse import parse_command_line
from anchor.security.access_policy import AccessPolicy, Policy
from anchor.security.identities import CertificateUser
from anchor.security.permissions import Permissions, prefix_range
from anchor.security.users import (
    Accounts,
    Token,
    User,
    encode_role,
    hash_token,
    issuer_removal,
    token_record_name,
)
from tests.cli.archive.restoring import accounts_in, administer
from tests.support.backup.replay_archives import alter
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.scale import scaled
from tests.support.security.issuers import FakeIssuer

NAMES, ROLES = ("ann", "bob", "corp:ann", "corp/dev"), ("r1", "r2")
RANGES = [prefix_range(each) for each in (b"a/", b"a/b/", b"c/")]
ISSUER_SETTINGS = [{}, {"audiences": ("anchor", "other")}, {"audiences": ("other",)}]
READER = Permissions(reads=(RANGES[0],))


class History:
    """Changes access at random, as an administrator can, and keeps every credential."""

    def __init__(self, cluster, rng):
        self.cluster, self.rng, self.issuer = cluster, rng, FakeIssuer()
        self.tokens, self.certificates = [], []
        administer(cluster, dict([self.issuer.record()]), {b"user/corp/all": User(READER).encode()})

    def permissions(self):
        def some():
            return tuple(each for each in RANGES if self.rng.random() < 0.3)

        return Permissions(some(), some(), *(self.rng.random() < 0.15 for _ in range(3)))

    def step(self):
        rng, accounts = self.rng, Accounts.load(0, self.cluster.machine.access())
        name, token = rng.choice(NAMES), b"token%d" % len(self.tokens)
        key, user = b"user/" + name.encode(), accounts.users.get(name, User())
        role, roles = b"role/" + rng.choice(ROLES).encode(), tuple(rng.sample(ROLES, 1))
        revocation = dict.fromkeys(map(token_record_name, accounts.tokens_of(name)), b"")
        choices = [
            {key: User(self.permissions(), user.roles, user.password).encode()},
            {key: User(user.grants, rng.choice([(), roles]), user.password).encode()},
            {key: User(user.grants, user.roles, rng.choice(["", f"{rng.random()}"])).encode()},
            {key: user.encode(), token_record_name(hash_token(token)): Token(name).encode()},
            {role: rng.choice([b"", encode_role(self.permissions())])},
            {b"blocked/corp:ann": b""},
            {b"auth-enabled": b"{}"},
            dict([self.issuer.record(**rng.choice(ISSUER_SETTINGS))]),
            *([{key: b""} | revocation] * 3 if name in accounts.users else []),
            *([revocation] if revocation else []),
            *map(issuer_removal, accounts.issuers.values()),
        ]
        after = Accounts.load(0, administer(self.cluster, rng.choice(choices)))
        self.tokens.append(token)
        now_ms = int(self.cluster.seconds * 1000) - 1  # before the next step
        self.certificates += [CertificateUser(each, now_ms) for each in after.users]

    def access(self, records):
        """Return what a node with these records allows each credential."""
        source = SimpleNamespace(access_version=1, access=lambda: records)
        policy = AccessPolicy(source, Policy())
        claims = product(("ann", "eve"), ([], ["dev"], ["all"]), ("anchor", "other"))
        callers = {each: policy.caller(each) for each in self.tokens}
        callers[None] = AccessPolicy(source, Policy(is_secure=False)).caller(None)
        callers |= {each: policy.caller(None, each) for each in self.certificates}
        for subject, groups, audience in claims:
            jwt = self.issuer.token(sub=subject, groups=groups, aud=audience).encode()
            callers[subject, *groups, audience] = policy.caller(jwt)
        granted = {credential: caller.permissions for credential, caller in callers.items()}
        for name, user in policy.accounts.users.items():
            if user.has_password:
                granted[name, user.password] = policy.accounts.permissions_of(name)
        return {(each, action) for each, allowed in granted.items() for action in actions(allowed)}


def actions(allowed):
    if allowed is not None:
        yield "log in"
        yield from (("read", each) for each in RANGES if allowed.may_read(each))
        yield from (("write", each) for each in RANGES if allowed.may_write(each))
        yield from (e for e in ("sees_state", "administers", "compacts") if getattr(allowed, e))


@pytest.mark.costly
@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + scaled(30)))
def test_no_access_returns_without_a_question(old, new, restore, seed):
    rng = random.Random(seed)
    history, is_continuous = History(old, rng), rng.random() < 0.5
    for _ in range(rng.randrange(25)):
        history.step()
    backup = old.backup(continuous=is_continuous)
    for _ in range(rng.randint(1, 4)):
        history.step()
    if is_continuous:
        old.segment()
    else:
        old.backup(continuous=False)
    at_end = history.access(old.machine.access())

    if asks := restore(backup) != 0:
        assert not new.exists()
        assert restore(backup, "--users=latest") == 0
        assert history.access(accounts_in(new).records) == at_end
        shutil.rmtree(new)
        assert restore(backup, "--users=old") == 0
    returned = history.access(accounts_in(new).records) - at_end
    assert asks == bool(returned), returned


ANN = {b"user/ann": User(READER, (), "first").encode()}
PERSON = {b"user/corp:ann": User(READER).encode()}
ROLE = {b"role/r": encode_role(READER), b"user/ann": User(roles=("r",)).encode()}


@pytest.mark.parametrize(
    ("before", "after", "line"),
    [
        (ANN, [{b"user/ann": b""}], "user ann: everything"),
        (
            ANN,
            [{b"user/ann": User(Permissions(), (), "first").encode()}],
            "user ann: read prefix a/",
        ),
        (ANN, [{b"user/ann": User(READER, (), "x").encode()}], "ann: its former password"),
        (ANN, [{b"auth-enabled": b"{}"}], "clients without credentials"),
        (ROLE, [{b"role/r": b""}], "user ann: read prefix a/"),
        (PERSON, [{b"user/corp:ann": b""}, {b"blocked/corp:ann": b""}], "corp:ann: everything"),
        (PERSON, [dict([FakeIssuer().record("email")])], "issuer corp: its former settings"),
        (
            {b"user/ann": User(Permissions(administers=True)).encode()},
            [{b"user/ann": User(READER).encode()}],
            "user ann: admin\n",
        ),
    ],
)
def test_the_question_names_what_would_return(old, restore, capsys, before, after, line):
    administer(old, dict([FakeIssuer().record()]), before)
    backup = old.backup()
    administer(old, *after)
    old.segment()
    assert restore(backup) == 1
    errors = capsys.readouterr().err
    assert line in errors
    assert "pass --users=latest" in errors


def test_backup_that_only_the_service_can_see_takes_the_choice(monkeypatch):
    def deny(*_, **__):
        raise PermissionError

    words = ["snapshot", "restore", "/nfs/one.backup", "--id=new", "--users=latest"]
    with monkeypatch.context() as patch:
        patch.setattr("pathlib.Path.stat", deny)
        plan = parse_command_line(words, {}, "anchor")
    assert (plan.archive, plan.users) == (None, "latest")


def test_unreadable_later_changes_need_a_choice_which_is_recorded(old, new, restore, capsys):
    administer(old, ANN)
    backup = old.backup()
    administer(old, {b"user/ann": b""})
    alter(old.segment())
    assert restore(backup) == 1
    assert "later changes cannot be read" in capsys.readouterr().err
    assert restore(backup, "--users=old") == 0
    assert CHOSEN_FOR in accounts_in(new).records
