"""``diff`` of two prefixes, ``copy``, and the import of another environment's export."""

import itertools
import json
import re
import shlex

import pytest

from anchor.cli.parse import parse_command_line
from anchor.client.encryption import encrypt
from tests.cli.planned_writes.keys import agreeing_after, load, newest, state
from tests.support.backup.location_keys import new_identity

pytestmark = pytest.mark.system

STAGING = {"pool": b"20", "pool2": b"x", "features/a": b"on", "features/b": b"\xff\0", "same": b"1"}
PROD = {"pool": b"10", "legacy": b"1", "same": b"1"}


@pytest.fixture
def staging(client, app):
    for name, value in STAGING.items():
        client.put(f"{app}staging/{name}", value)
    return f"{app}staging/"


@pytest.fixture
def prod(client, app):
    for name, value in PROD.items():
        client.put(f"{app}prod/{name}", value)
    return f"{app}prod/"


def settings(client, prefix):
    return {name.decode(): value for name, value in state(client, prefix).items()}


@pytest.fixture
def secret(tmp_path):
    recipient = new_identity(tmp_path / "identity")
    return lambda text: encrypt(text, [recipient])


def test_diff_shows_each_name_that_differs(anchor, staging, prod):
    result = anchor("diff", staging, prod)
    assert (result.code, result.err) == (0, "")
    assert result.out.replace(staging, "A/").replace(prod, "B/").splitlines() == [
        *("--- A/", "+++ B/", "only in A/: features/a", "-on"),
        *("only in A/: features/b", "-(binary, 2 bytes: ff00)", "only in B/: legacy", "+1"),
        *("different: pool", "-20", "+10", "only in A/: pool2", "-x"),
    ]
    names = ["features/a", "features/b", "legacy", "pool", "pool2"]
    assert anchor("diff", staging, prod, "--name-only").out.split() == names
    pool = json.loads(anchor("diff", staging, prod, "--json").out.splitlines()[3])
    assert (pool["key"], pool["old"]["value"], pool["new"]["value"]) == ("pool", "20", "10")


def test_diff_prints_no_secret_and_no_plain_value_beside_one(anchor, client, app, secret):
    client.put(f"{app}a/both", secret(b"same"))
    client.put(f"{app}b/both", secret(b"same"))
    client.put(f"{app}a/mixed", "hunter2")
    client.put(f"{app}b/mixed", secret(b"hunter2"))
    client.put(f"{app}a/one", secret(b"x"))
    assert anchor("diff", f"{app}a/", f"{app}b/").out.splitlines()[2:] == [
        *("encrypted in both: both", "different: mixed", "-(not encrypted)", "+(encrypted)"),
        *(f"only in {app}a/: one", "-(encrypted)"),
    ]


def test_diff_shows_an_expiring_key_only_beside_a_setting(anchor, client, staging, prod):
    client.put(f"{prod}features/a", "off", ttl=3600)
    with client.lock(f"{staging}job"):
        out = anchor("diff", staging, prod).out
    assert f"different: features/a ({prod}features/a expires)" in out
    assert "job" not in out


def test_diff_warns_of_a_mistyped_prefix(anchor, app):
    result = anchor("diff", f"{app}a/", f"{app}b/")
    assert (result.out, result.err.count("no key starts with")) == ("", 2)


def test_diff_reads_both_prefixes_at_one_revision(anchor, client, staging, prod, monkeypatch):
    items = type(client).items

    def write_between(self, prefix, **options):
        if prefix == prod.encode():
            client.put(f"{prod}late", "1")
        return items(self, prefix, **options)

    monkeypatch.setattr(type(client), "items", write_between)
    assert "late" not in anchor("diff", staging, prod).out
    assert client.get(f"{prod}late") == b"1"


def test_copy_writes_the_named_keys_as_one_revision_that_undo_takes_back(
    anchor, client, staging, prod
):
    revision = newest(client)
    result = anchor("copy", staging, prod, "pool", "features/", "-m", "Release 12", "--yes")
    copied = {name: STAGING[name] for name in ("pool", "features/a", "features/b")}
    assert (result.code, settings(client, prod)) == (0, PROD | copied)
    changes = {(each.revision, each.message) for each in client.log(prod, since=revision)}
    assert changes == {(revision + 1, "Release 12")}
    undo = shlex.split(re.search(r"run: .*?(undo \d+)", result.err)[1])
    assert (anchor(*undo, "--yes").code, settings(client, prod)) == (0, PROD)


def test_copy_without_names_takes_all_keys_and_deletes_none(anchor, client, staging, prod):
    assert anchor("copy", staging, prod, "--yes", "--all").code == 0
    assert (settings(client, staging), settings(client, prod)) == (STAGING, PROD | STAGING)
    assert anchor("copy", staging, prod).out.endswith("Nothing to copy.\n")


def test_an_empty_list_of_names_overwrites_nothing(anchor, client, staging, prod):
    result = anchor("copy", staging, prod, "--yes")
    assert (result.code, settings(client, prod)) == (2, PROD)
    assert f"{prod}pool would be overwritten" in result.err
    assert "--all" in result.err


def test_a_dry_run_and_a_question_need_no_names(anchor, client, staging, prod):
    for flags in (), ("--yes",):
        result = anchor("copy", staging, prod, "--dry-run", *flags)
        assert (result.code, f"update  {prod}pool" in result.out) == (0, True)
    assert anchor("copy", staging, prod, answer=lambda: b"y\n").code == 0
    assert settings(client, prod) == PROD | STAGING


@pytest.mark.parametrize("before", [{}, {"same": b"1", "legacy": b"1"}])
def test_creating_keys_needs_no_names(anchor, client, app, staging, before):
    for name, value in before.items():
        client.put(f"{app}new/{name}", value)
    assert anchor("copy", staging, f"{app}new/", "--yes").code == 0
    assert settings(client, f"{app}new/") == before | STAGING


@pytest.fixture
def transfer(anchor, staging, tmp_path):
    """Exports staging, and imports it into a prefix."""

    def run(target, *flags):
        assert anchor("export", tmp_path / "shop.jsonl", "--prefix", staging).code == 0
        renaming = "--strip-prefix", staging, "--prefix", target
        return anchor("import", tmp_path / "shop.jsonl", *renaming, *flags)

    return run


@pytest.mark.parametrize("flags", [(), ("--prune", "--yes")])
def test_an_import_from_another_prefix_keeps_the_secrets_of_the_target(
    client, staging, prod, secret, transfer, flags
):
    own = {"password": secret(b"live"), "token": secret(b"only here")}
    for name, value in own.items():
        client.put(prod + name, value)
    client.put(f"{staging}password", secret(b"test"))
    result = transfer(prod, *flags)
    assert (result.code, settings(client, prod)) == (0, ({} if flags else PROD) | STAGING | own)
    assert re.search(f"keeping .*{prod}password", result.err)


def test_renaming_a_prefix_takes_its_secrets_along(client, app, staging, secret, transfer):
    client.put(f"{staging}password", secret(b"test"))
    for _ in range(2):
        result = transfer(f"{app}new/")
        assert (result.code, "keeping" in result.err) == (0, False)
        assert settings(client, f"{app}new/") == settings(client, staging)


def test_copy_writes_only_after_a_confirmation(anchor, client, staging, prod):
    words = "copy", staging, prod, "pool"
    assert anchor(*words).code == 2
    assert f"update  {prod}pool" in anchor(*words, "--dry-run").out
    declined = anchor(*words, answer=lambda: b"n\n")
    assert ("'10' -> '20'" in declined.out, settings(client, prod)) == (True, PROD)
    assert anchor(*words, answer=lambda: b"y\n").code == 0
    assert client.get(f"{prod}pool") == b"20"


@pytest.mark.parametrize("name", ["poo", "features", "pool/", "legacy", ""])
def test_a_name_that_matches_nothing_stops_the_whole_copy(anchor, client, staging, prod, name):
    result = anchor("copy", staging, prod, "pool", name, "--yes")
    assert (result.code, settings(client, prod)) == (3, PROD)
    assert f"no key matches {staging}{name};" in result.err


def test_a_promotion_includes_a_deletion_that_is_named(anchor, client, staging, prod):
    revision = newest(client)
    result = anchor("copy", staging, prod, "pool", "legacy", answer=lambda: b"y\n")
    assert f"This DELETES {prod}legacy, because {staging} has no such name." in result.out
    assert f"delete  {prod}legacy  '1'" in result.out
    assert settings(client, prod) == {"pool": b"20", "same": b"1"}
    assert newest(client) == revision + 1
    assert (anchor("undo", revision + 1, "--yes").code, settings(client, prod)) == (0, PROD)


def test_a_script_deletes_only_with_a_flag(anchor, client, staging, prod):
    names = anchor("diff", staging, prod, "--name-only").out.split()
    result = anchor("copy", staging, prod, *names, "--yes")
    assert (result.code, "--allow-delete" in result.err, settings(client, prod)) == (3, True, PROD)
    assert anchor("copy", staging, prod, *names, "--yes", "--allow-delete").code == 0
    assert settings(client, prod) == STAGING


def test_only_the_own_name_of_a_setting_deletes_it(anchor, client, app, staging, prod):
    client.put(f"{prod}old/a", "1")
    client.put(f"{prod}features/old", "1")
    client.put(f"{prod}maintenance", "on", ttl=3600)
    client.put(f"{prod}eu/x", "1")
    before, flags = settings(client, prod), ("--yes", "--allow-delete")
    for source, name in (
        *((staging, "old/"), (staging, "maintenance"), (staging, "legacyy")),
        *((f"{app}stagng/", "pool"), (f"{prod}eu/", "eu/x")),
    ):
        assert anchor("copy", source, prod, name, *flags).code == 3
    assert anchor("copy", staging, prod, "--all", *flags).code == 0
    assert settings(client, prod) == before | STAGING


@pytest.mark.parametrize(("old", "new"), [("cache", "cache/host"), ("db/a", "db"), ("Ttl", "ttl")])
def test_a_new_clash_needs_the_deletion_of_the_old_key(anchor, client, staging, prod, old, new):
    client.put(prod + old, "1")
    client.put(staging + new, "2")
    for words in (new, "--yes"), ("--yes", "--all"), ("--dry-run",):
        result = anchor("copy", staging, prod, *words)
        assert (result.code, settings(client, prod)) == (4, PROD | {old: b"1"})
        assert (prod + old in result.err, result.err.endswith(f": {old}\n")) == (True, True)
    assert anchor("copy", staging, prod, new, old, "--yes", "--allow-delete").code == 0
    assert settings(client, prod) == PROD | {new: b"2"}


def test_both_names_of_a_clash_can_be_kept(anchor, client, staging, prod):
    client.put(f"{prod}api", "1")
    client.put(f"{staging}api/v2", "2")
    assert "--allow-clash" in anchor("copy", staging, prod, "api/v2", "--yes").err
    assert anchor("copy", staging, prod, "api/v2", "--yes", "--allow-clash").code == 0
    assert settings(client, prod) == PROD | {"api": b"1", "api/v2": b"2"}


def test_a_lock_is_no_clash(anchor, client, staging, prod):
    with client.lock(f"{prod}pool2"):
        assert anchor("copy", staging, prod, "pool2", "--yes").code == 0


@pytest.mark.parametrize("flags", [(), ("--name-only",), ("--json",)])
def test_the_exit_code_tells_a_difference_from_a_failure(anchor, client, app, secret, flags):
    def codes():
        between = anchor("diff", f"{app}a/", f"{app}b/", "--exit-code", *flags)
        since = anchor("diff", app, "--from", revision, "--exit-code", *flags)
        assert not flags or "password" not in between.out
        assert "not counted as different: 1 key with two secrets (password)" in between.err
        return between.code, since.code

    client.put(f"{app}a/password", secret(b"1"))
    revision = client.put(f"{app}b/password", secret(b"2")).revision
    assert codes() == (0, 0)
    client.put(f"{app}b/pool", "1")
    assert codes() == (8, 8)
    assert anchor("diff", app, "--from", revision + 99, "--exit-code", *flags).code == 1


def test_an_identity_compares_secrets(anchor, client, app, secret, tmp_path, monkeypatch):
    for name, texts in {"same": (b"x", b"x"), "other": (b"hunter2", b"hunter3")}.items():
        client.put(f"{app}a/{name}", secret(texts[0]))
        client.put(f"{app}b/{name}", secret(texts[1]))
    words, identity = ("diff", f"{app}a/", f"{app}b/", "--exit-code"), tmp_path / "identity"
    result = anchor(*words, "--identity", identity)
    assert (result.code, result.err) == (8, "")
    assert result.out.splitlines()[2:] == [
        "different: other",
        "-(encrypted)",
        "+(encrypted, changed)",
    ]
    assert anchor(*words, "--identity", tmp_path / "missing").code == 1
    new_identity(tmp_path / "foreign")
    assert anchor(*words, "--identity", tmp_path / "foreign").code == 0
    monkeypatch.setenv("ANCHOR_IDENTITY", str(identity))
    assert anchor(*words, "--name-only").out == ""


def test_a_dry_run_reports_drift_from_a_file(anchor, client, app, secret, tmp_path):
    file = tmp_path / "shop.env"
    file.write_bytes(b"POOL=1\nPASSWORD=" + secret(b"x") + b"\n")
    words = "import", file, "--prefix", app, "--prune"

    def codes():
        identities = (), ("--identity", tmp_path / "identity")
        return [anchor(*words, "--dry-run", "--exit-code", *each).code for each in identities]

    assert codes() == [8, 8]
    assert (anchor(*words, "--yes").code, codes()) == (0, [0, 0])
    client.put(f"{app}PASSWORD", secret(b"x"))
    assert codes() == [0, 0]
    client.put(f"{app}PASSWORD", secret(b"y"))
    assert codes() == [0, 8]
    client.put(f"{app}EXTRA", "1")
    assert codes() == [8, 8]
    assert "the values are not shown" in anchor(*words, "--dry-run").err


@pytest.mark.parametrize("is_secret", [False, True])
def test_a_ttl_on_either_side_is_drift(anchor, client, app, secret, tmp_path, is_secret):
    value, file = secret(b"x") if is_secret else b"x", tmp_path / "shop.jsonl"
    for stored, wanted in itertools.product([{}, {"ttl": 3600}], [{}, {"ttl": "1h"}]):
        client.put(f"{app}k", value, **stored)
        file.write_text(json.dumps({"key": "k", "value": value.decode(), **wanted}))
        result = anchor("import", file, "--prefix", app, "--dry-run", "--exit-code")
        assert result.code == (8 if stored or wanted else 0), (stored, wanted)


def test_an_empty_source_is_an_error(anchor, app, prod):
    assert anchor("copy", f"{app}stagng/", prod, "--yes").code == 3


def test_a_change_during_the_question_stops_the_whole_copy(anchor, client, staging, prod):
    answer = agreeing_after(lambda: client.put(f"{prod}pool", "15"))
    assert anchor("copy", staging, prod, answer=answer).code == 4
    assert settings(client, prod) == PROD | {"pool": b"15"}


def test_a_secret_is_copied_only_by_its_own_name(anchor, client, staging, prod, secret):
    client.put(f"{staging}db/password", value := secret(b"staging"))
    for names in ("--all",), ("db/",):
        result = anchor("copy", staging, prod, *names, "--yes")
        assert (result.code, client.get(f"{prod}db/password")) == (0, None)
        assert "skipped 1 encrypted value (db/password)" in result.err
    result = anchor("copy", staging, prod, "db/", "db/password", "--yes")
    assert ("reencrypt" in result.err, client.get(f"{prod}db/password")) == (True, value)


def test_plain_text_replaces_a_secret_only_on_request(anchor, client, staging, prod, secret):
    client.put(f"{prod}pool", value := secret(b"10"))
    assert anchor("copy", staging, prod, "--yes", "--all").code == 4
    assert settings(client, prod) == PROD | {"pool": value}
    assert anchor("copy", staging, prod, "--yes", "--all", "--allow-plain").code == 0
    assert client.get(f"{prod}pool") == b"20"


def test_copy_skips_locks_and_other_keys_that_expire(anchor, client, staging, prod):
    client.put(f"{staging}maintenance", "on", ttl=3600)
    with client.lock(f"{staging}job"):
        assert "skipped 2 keys with a TTL" in anchor("copy", staging, prod, "--yes", "--all").err
    assert settings(client, prod) == PROD | STAGING


def test_an_inner_prefix_is_no_part_of_the_outer_one(anchor, client, staging):
    for _ in range(2):
        assert anchor("copy", staging, f"{staging}eu/", "--yes").code == 0
    assert settings(client, f"{staging}eu/") == STAGING
    assert anchor("diff", staging, f"{staging}eu/").out == ""
    assert anchor("diff", f"{staging}eu/", staging).out == ""


def test_a_large_copy_says_that_it_is_not_atomic(anchor, client, app):
    load(client, f"{app}a/", 1500)
    assert "not atomic" in anchor("copy", f"{app}a/", f"{app}b/", "--yes").out
    assert state(client, f"{app}b/") == state(client, f"{app}a/")


@pytest.mark.parametrize(
    ("words", "problem"),
    [
        (["copy", "a/", "prod/shop"], "write the prefix as prod/shop/"),
        (["diff", "a", "b/"], "write the prefix as a/"),
        (["copy", "", "b/"], "a prefix is empty"),
        (["copy", "a/", "a/"], "the same"),
        (["copy", "a/"], "usage"),
        (["copy", "a/", "b/", "pool", "--all"], "cannot be combined with names"),
        (["diff", "a/", "b/", "--from", "1h"], "take one prefix"),
        (["diff", "a/"], "--from is required"),
        (["diff", "a/", "--from", "1h", "--identity", "key"], "requires two prefixes"),
        (["import", "file", "--exit-code"], "requires --dry-run"),
    ],
)
def test_prefixes_that_do_not_correspond_are_usage_errors(words, problem):
    assert problem in " ".join(parse_command_line(words, {}, "anchor").lines)
