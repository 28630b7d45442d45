"""``import`` with ``--prefix``, ``--dry-run`` and ``--prune``, and the ``undo`` that it names."""

import json
import re
import shlex
from base64 import b64encode

import pytest

from anchor.cli.parse import parse_command_line
from tests.cli.planned_writes.keys import agreeing_after, newest, state

pytestmark = pytest.mark.system


@pytest.fixture
def config(tmp_path):
    (tmp_path / "db").mkdir()
    for name, value in {"db/host": b"new", "logo": b"\xff\0", "same": b"1"}.items():
        (tmp_path / name).write_bytes(value)
    return tmp_path


@pytest.fixture
def before(client, app):
    for name in ("db/host", "same", "extra"):
        client.put(app + name, "1")
    return state(client, app)


def take_back(anchor, result):
    words = shlex.split(re.search(r"run: .*?(undo .*)", result.err)[1])
    assert anchor(*(each for each in words if "--endpoints" not in each), "--yes").code == 0


def test_an_import_is_one_revision_that_undo_takes_back(anchor, client, app, config, before):
    revision, same = newest(client), client.entry(f"{app}same")
    result = anchor("import", config, "--prefix", app)
    assert state(client, app) == {**before, b"db/host": b"new", b"logo": b"\xff\0"}
    assert (result.code, newest(client), client.entry(same.key)) == (0, revision + 1, same)
    for count in ("1 to create", "1 to update", "1 key is unchanged"):
        assert count in result.out
    assert (anchor("import", config, "--prefix", app).code, newest(client)) == (0, revision + 1)
    take_back(anchor, result)
    assert state(client, app) == before


@pytest.mark.parametrize("has_prefix", [False, True])
def test_a_large_import_names_its_undo_too(anchor, client, app, tmp_path, has_prefix):
    file, prefix = tmp_path / "many.env", "" if has_prefix else app
    file.write_text("".join(f"{prefix}k{number}=v\n" for number in range(300)))
    result = anchor("import", file, *(["--prefix", app] * has_prefix))
    assert len(state(client, app)) == 300
    take_back(anchor, result)
    assert state(client, app) == {}


def test_a_dry_run_shows_the_changes_and_writes_nothing(anchor, client, app, config, before):
    result = anchor("import", config, "--prefix", app, "--prune", "--dry-run")
    listed = re.findall(rf"^  (\w+)  {app}(\S+)", result.out, re.MULTILINE)
    assert listed == [("update", "db/host"), ("delete", "extra"), ("create", "logo")]
    assert (result.code, state(client, app)) == (0, before)


def test_prune_needs_a_confirmation(anchor, client, app, config, before):
    words = "import", config, "--prefix", app, "--prune"
    assert "--yes" in anchor(*words).err
    assert anchor(*words, answer=lambda: b"n\n").code != 0
    assert state(client, app) == before
    result = anchor(*words, answer=lambda: b"y\n")
    assert state(client, app).keys() == {b"db/host", b"logo", b"same"}
    take_back(anchor, result)
    assert state(client, app) == before


@pytest.mark.usefixtures("before")
def test_prune_spares_locks_schedules_and_expiring_keys(anchor, client, app, config):
    client.put(f"{app}service", "up", ttl=3600)
    with client.ticks(f"{app}job", every=0.02) as ticks, client.lock(f"{app}lock") as lock:
        next(ticks)
        assert anchor("import", config, "--prefix", app, "--prune", "--yes").code == 0
        assert client.txn(if_=[lock.condition]).succeeded
    assert state(client, app).keys() == {b"db/host", b"logo", b"same", b"service", b"job.ticks"}


def test_a_change_during_the_confirmation_stops_the_import(anchor, client, app, config, before):
    answer = agreeing_after(lambda: client.put(f"{app}extra", "wanted"))
    assert anchor("import", config, "--prefix", app, "--prune", answer=answer).code == 4
    assert state(client, app) == {**before, b"extra": b"wanted"}


def test_prune_rejects_an_empty_input(anchor, client, app, tmp_path, before):
    result = anchor("import", tmp_path, "--prefix", app, "--prune", "--yes")
    assert (result.code, state(client, app)) == (1, before)
    assert "the input has no keys" in result.err


def test_the_prefix_applies_to_deletions_and_keys_with_a_ttl(anchor, client, app, tmp_path, before):
    (file := tmp_path / "lines").write_text('{"delete":"extra"}\n{"key":"t","value":"","ttl":"1h"}')
    assert anchor("import", file, "--prefix", app).code == 0
    assert state(client, app).keys() == before.keys() - {b"extra"} | {b"t"}
    assert client.entry(f"{app}t").expires


def test_prune_rejects_an_export_that_has_the_prefix(anchor, client, app, tmp_path, before):
    (file := tmp_path / "export").write_text(f'{{"key":"{app}same","value":"1"}}\n')
    result = anchor("import", file, "--prefix", app, "--prune", "--yes")
    assert (result.code, state(client, app)) == (1, before)
    assert "have the prefix already" in result.err


def test_a_directory_is_not_flattened(anchor, app, config):
    assert "stored as they are" in anchor("import", config, "--prefix", app, "--flatten").err


def test_profiles_are_imported_only_once_they_are_chosen(anchor, client, app, tmp_path):
    (file := tmp_path / "a.properties").write_text("port=1\n#---\nspring.profiles=prod\nport=2\n")
    result = anchor("import", file, "--prefix", app)
    assert (result.code, client.get(f"{app}port")) == (1, None)
    assert "profile prod" in result.err
    assert anchor("import", file, "--prefix", app, "--documents", "1").code == 0
    assert client.get(f"{app}port") == b"1"


def test_replacing_an_expiring_key_gives_a_warning(anchor, client, app, config):
    client.put(f"{app}same", "1", ttl=3600)
    assert "replaces 1 key with a TTL" in anchor("import", config, "--prefix", app).err


def test_an_export_restores_its_prefix_and_copies_it(anchor, client, app, tmp_path):
    live, copy, file = f"{app}live/", f"{app}copy/", tmp_path / "export"
    for name in (b"", b"db/host", b"\xff"):
        client.put(live.encode() + name, b"\xfe" + name)
    client.put(f"{app}other", "exported")
    exported = state(client, live)
    assert anchor("export", "--prefix", app, file).code == 0
    client.delete(f"{live}db/host")
    for key in (live, f"{live}extra", f"{copy}extra", f"{app}other"):
        client.put(key, "later")
    for target in (live, copy):
        result = anchor(
            "import", file, "--strip-prefix", live, "--prefix", target, "--prune", "--yes"
        )
        assert (result.code, state(client, target)) == (0, exported)
        assert "skipped 1 key" in result.err
    assert state(client, app)[b"other"] == b"later"


def etcd_export(*keys, **fields):
    encoded = (b64encode(key.encode()).decode() for key in keys)
    kvs = [{"key": key, "value": "Mg==", **fields} for key in encoded]
    return json.dumps({"header": {"revision": 9}, "kvs": kvs, "count": len(kvs)})


@pytest.mark.parametrize(
    "export",
    [
        lambda key: json.dumps({"key": key, "value": "2"}) + '\n{"key":"zz","value":""}\n',
        lambda key: json.dumps([{"key": key, "flags": 0, "value": "Mg=="}]),
        lambda key: etcd_export("/" + key.removeprefix("/")),
    ],
    ids=["anchor", "consul", "etcd"],
)
def test_a_doubled_prefix_is_a_question_whose_answers_work(anchor, client, app, tmp_path, export):
    (file := tmp_path / "export").write_text(export(f"{app}k"))
    result = anchor("import", file, "--prefix", app)
    assert (result.code, state(client, app)) == (1, {})
    once, twice = map(shlex.split, re.findall(r"--strip-prefix \S+", result.err))
    assert anchor("import", file, "--prefix", app, *once).code == 0
    assert state(client, app) == {b"k": b"2"}
    assert anchor("import", file, "--prefix", app, *twice).code == 0
    assert state(client, app)[f"{once[1]}k".encode()] == b"2"


def test_a_document_may_repeat_the_prefix(anchor, client, app, tmp_path):
    (file := tmp_path / "app.yaml").write_text(f"{app}k: 1\n")
    result = anchor("import", file, "--prefix", app)
    assert (result.code, state(client, app)) == (0, {f"{app}k".encode(): b"1"})
    assert "--strip-prefix" in result.err


def test_a_wrong_prefix_to_strip_changes_nothing(anchor, client, app, config, before):
    result = anchor("import", config, "--strip-prefix", "x/", "--prefix", app, "--prune", "--yes")
    assert (result.code, state(client, app)) == (1, before)
    assert "correct --strip-prefix" in result.err


@pytest.mark.parametrize(
    "words",
    [
        ("import", "f", "--prune", "--prefix"),
        ("import", "f", "--prefix", "b/", "--strip-prefix"),
        ("export", "--format", "json", "--prefix"),
        ("copy", "b/"),
    ],
)
def test_a_suggested_prefix_is_quoted_for_a_shell(words):
    assert parse_command_line([*words, "my app"], {}, "anchor").lines[0].endswith(" 'my app/'")


def test_the_prefix_to_strip_ends_with_a_slash_if_the_new_one_does():
    plan = parse_command_line(
        ["import", "f", "--strip-prefix", "a", "--prefix", "b/"], {}, "anchor"
    )
    assert "write --strip-prefix a/" in plan.lines[0]


def test_stripping_needs_no_new_prefix(anchor, client, app, tmp_path):
    (file := tmp_path / "export").write_text(etcd_export("old/", f"old/{app}k"))
    assert anchor("import", file, "--strip-prefix", "old/").code == 0
    assert state(client, app) == {b"k": b"2"}


def test_a_copy_skips_the_locks_of_an_export(anchor, client, app, tmp_path):
    (file := tmp_path / "export").write_text(etcd_export("old/k", "old/lock/1f", lease=31))
    assert anchor("import", file, "--strip-prefix", "old/", "--prefix", app).code == 0
    assert state(client, app) == {b"k": b"2"}


@pytest.mark.parametrize(
    ("switches", "has_terminal"),
    [(["--yes"], False), (["--yes"], True), (["--dry-run"], False), ([], False)],
)
@pytest.mark.parametrize("subcommand", ["import", "undo", "revert"])
def test_an_unattended_command_prints_keys_but_no_values(
    anchor, client, app, tmp_path, subcommand, switches, has_terminal
):
    client.put(app + "password", "hunter1")
    first = newest(client)
    client.put(app + "extra", "hunter2")
    client.put(app + "password", "hunter3")
    (tmp_path / "password").write_text("hunter4")
    words = {
        "import": [tmp_path, "--prefix", app, "--prune"],
        "undo": [f"{first + 1}-{newest(client)}"],
        "revert": [app, "--to", first],
    }[subcommand]
    result = anchor(subcommand, *words, *switches, answer=(lambda: b"") if has_terminal else None)
    assert {f"  update  {app}password", f"  delete  {app}extra"} <= set(result.out.splitlines())
    assert "hunter" not in result.out + result.err


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("a.env", "PW hunter2"),
        ("a.env", 'PW="hunter2'),
        ("a.yaml", "pw: *hunter2"),
        ("a.yaml", "pw: !hunter2"),
        ("a.env", "A=1\nPW hunter2"),
        ("a.ini", "[a]\n= hunter2"),
    ],
)
def test_a_syntax_error_names_the_line_but_not_its_value(anchor, app, tmp_path, name, text):
    (tmp_path / name).write_text(text)
    result = anchor("import", tmp_path / name, "--prefix", app)
    assert (result.code, "line " in result.err, "hunter" in result.err) == (1, True, False)
