"""What ``rollout`` reports, and what ``undo`` and ``import`` skip. No host runs here."""

import json
import re
import shlex
import time
from dataclasses import replace
from itertools import count
from types import SimpleNamespace

import pytest

from anchor.agent.delivery import probation
from anchor.agent.delivery.rollout import health, survey
from anchor.agent.delivery.rollout.fleet import Presence
from anchor.agent.delivery.source import read_input
from anchor.cli.commands import dispatch
from anchor.cli.commands.configure import rollout
from anchor.cli.parse import parse_command_line
from anchor.cli.parse.actions import UsageErrors
from anchor.cli.remote.routes import fetch
from anchor.client import Client
from anchor.conventions.rollout_causes import MAX_WRITES
from anchor.conventions.rollouts import (
    Attempt,
    Probation,
    Status,
    Version,
    describe_pause,
    encode,
    proven_key,
)
from anchor.tui.model.services import read_overview
from tests.support.cluster.processes import running_cluster

pytestmark = pytest.mark.system

ID = "1" * 16
_numbers = count()


class Records:
    """A rollout of two prefixes, whose first keys are proven."""

    def __init__(self, client):
        number = next(_numbers)
        self.client, self.name, self.app = client, f"rollouts/shop{number}", f"app {number}/"
        self.root, self.common = f"{self.name}/".encode(), f"common{number}/"
        self.is_released = False  # whether to write the records of 0.5.0
        self.put("good")
        self.good = self.keys()
        self.prove()

    def keys(self):
        return read_input(self.client, [self.common.encode(), self.app.encode()])

    def put(self, value, key="v", **options):
        return self.client.put(self.app + key, value, **options).revision

    def compact(self):
        revision = self.client.put("other", "").revision
        self.client.administer("POST", "/compact", {"revision": revision})

    def prove(self):
        version = Version(self.keys().digests, self.keys().revision)
        self.client.put(proven_key(self.root, "sync", self.app), encode(version))

    def write(self, key, record):
        fields = json.loads(encode(record))
        if self.is_released:
            for name in ("version", "good_prefixes", "process", "setup", "may_retry"):
                fields.pop(name, None)
        return self.client.put(f"{self.name}/{key}", json.dumps(fields)).revision

    def status(self, host, state, attempt=""):
        status = Status(host, state, self.good.revision, "", self.keys().digests, attempt)
        self.write(f"hosts/{host}", status)

    def attempt(self, **fields):
        keys, good = self.keys(), self.good
        changed = [name for name, digest in keys.digests.items() if good.digests[name] != digest]
        attempt = Attempt(ID, "a", keys.revision, keys.digests, changed, "", good.revision)
        attempt = replace(attempt, good_prefixes=good.digests, process="1", **fields)
        return self.write(f"attempts/{attempt.id}", attempt)

    def fail(self, state="failed"):
        self.attempt(error="exit 1")
        self.status("a", state, ID)
        self.status("b", "held", ID)


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("cluster"), 1) as cluster:
        yield cluster.nodes[0].url


@pytest.fixture
def records(url):
    with Client(url, timeout=60) as client:
        yield Records(client)


@pytest.fixture
def anchor(url, capsys, monkeypatch):
    """Runs a command in this process. Each of ``pauses`` is called in place of a poll's pause."""
    monkeypatch.setattr("sys.argv", ["anchor.pyz"])

    def run(*words, pauses=()):
        pending = list(pauses)
        monkeypatch.setattr(
            rollout, "time", SimpleNamespace(sleep=lambda _: pending.pop(0)(), time=time.time)
        )
        plan = parse_command_line([*map(str, words)], {"ANCHOR_ENDPOINTS": url}, "anchor")
        code, output = dispatch.run(plan), capsys.readouterr()
        assert not pending
        return SimpleNamespace(code=code, out=output.out, err=output.err)

    return run


def assert_served_alike(anchor, records):
    """Check that ``GET /rollouts`` has the subcommand's states, change and advice."""
    (served,) = fetch(records.client, "/rollouts", name=records.name)["rollouts"]
    printed = json.loads(anchor("rollout", records.name, "--json").out)
    assert all(served[field] == printed[field] for field in ("state", "hosts", "pauses"))
    assert bool(served["change"]) == bool(printed["change"])
    if change := printed["change"]:
        first, last = served["change"]["first"], served["change"]["last"]
        assert first["revision"] == change["first_revision"]
        assert [each["revision"] for each in served["change"]["writes"]] == change["revisions"]
        assert served["change"]["truncated"] == change["truncated"]
        assert all(last[field] == change[field] for field in ("revision", "author"))
    advice = re.sub(r" --endpoints=\S+", "", anchor("rollout", records.name).err).splitlines()
    steps = [
        f"{each['text']} anchor.pyz {shlex.join(each['command']['words'])}"
        if each["command"]
        else each["text"]
        for each in served["steps"]
    ]
    assert steps == advice[-len(steps) :]


def take_back(anchor, records):
    """Run the commands that the failure suggests, and return its text."""
    assert_served_alike(anchor, records)
    result = anchor("rollout", records.name, "--wait=1m")
    assert result.code == 1
    for command in re.findall("To take it back: anchor.pyz (.*)", result.err):
        assert anchor(*shlex.split(command), "--yes").code == 0
    assert records.keys().digests == records.good.digests, result.err
    return result.err


@pytest.mark.parametrize("is_released", [False, True])
def test_the_printed_commands_take_back_several_writes(anchor, records, is_released, tmp_path):
    records.is_released = is_released
    first = records.put("bad", message="Tune it")
    (file := tmp_path / "keys.json").write_text(json.dumps({f"k{n}": "x" for n in range(300)}))
    assert anchor("import", file, "--prefix", records.common).code == 0
    last = records.put("x", key="new", message="Add it")
    records.client.put("unrelated", records.name)
    records.fail()
    change = json.loads(anchor("rollout", records.name, "--json").out)["change"]
    assert (change["revision"], change["message"]) == (last, "Add it")
    assert change["first_revision"] == first
    text = take_back(anchor, records)
    assert re.search(
        rf"revision {first} \(.*, by .*Tune it.*\n(.*\n)+.*revision {last} .*Add it", text
    )
    assert records.client.get("unrelated") == records.name.encode()
    assert "--wait expired" in anchor("rollout", records.name, "--wait=0").err


@pytest.mark.parametrize("can_render", [False, True])
def test_a_compaction_matters_only_if_it_discards_the_good_keys(anchor, records, can_render):
    def fail():
        records.put("bad")
        return records.fail() if can_render else records.status("a", "failed")

    records.compact()
    fail()
    take_back(anchor, records)
    fail()
    records.compact()
    text = anchor("rollout", records.name).err
    assert "no longer in the history" in text
    assert "To take it back" not in text
    assert_served_alike(anchor, records)


def test_each_view_lists_the_bad_write_after_one_that_another_host_runs(anchor, records):
    good = records.put("fine", key="other")
    records.status("c", "current")
    shared = records.client.put(f"{records.common}k", "fine").revision
    bad = records.put("bad")
    records.fail()
    records.put("after the attempt", key="other")
    records.client.delete(f"{records.name}/hosts/a")
    records.status("b", "held", ID)
    expected = [str(each) for each in (good, shared, bad)]
    (row,) = (each for each in read_overview(records.client).rows if each.name == records.name)
    assert row.detail.startswith(f"revisions {good} to {bad}: ")
    for text in "\n".join(row.advice), take_back(anchor, records):
        assert re.findall(r"(?im)^ *revision (\d+)", text) == expected
        assert "read the log of sync, exec or the application on a." in text


@pytest.mark.parametrize("count", [MAX_WRITES, MAX_WRITES + 1])
def test_a_command_lists_the_writes_if_they_are_too_many(anchor, records, count):
    revisions = [records.put(f"bad{number}") for number in range(count)]
    records.fail()
    change = json.loads(anchor("rollout", records.name, "--json").out)["change"]
    assert (change["first_revision"], change["revisions"]) == (
        revisions[0],
        revisions[-MAX_WRITES:],
    )
    commands = re.findall("To list all its writes: anchor.pyz (.*)", take_back(anchor, records))
    assert len(commands) == change["truncated"] == (count > MAX_WRITES)
    for command in commands:
        lines = anchor(*shlex.split(command), "--json").out.splitlines()
        assert [json.loads(each)["revision"] for each in lines] == revisions


def test_the_retained_writes_are_listed_if_the_good_keys_are_compacted(anchor, records):
    records.put("lost")
    records.compact()
    revisions = [records.put("bad"), records.put("fine", key="other")]
    records.fail()
    assert (
        json.loads(anchor("rollout", records.name, "--json").out)["change"]["revisions"]
        == revisions
    )
    assert_served_alike(anchor, records)


def test_a_bad_template_is_not_blamed_on_the_keys(anchor, records):
    records.fail()
    result = anchor("rollout", records.name, "--wait=1m")
    assert (result.code, "template" in result.err, "revert" in result.err) == (1, True, False)
    assert_served_alike(anchor, records)


def test_an_older_failure_does_not_count_while_its_host_is_about_to_try(anchor, records):
    records.put("bad")
    records.fail()
    records.put("x", key="unused-by-b")
    records.status("b", "held", ID)
    assert "--wait expired" in anchor("rollout", records.name, "--wait=0").err
    records.client.delete(f"{records.name}/hosts/a")
    assert "failed on a" in anchor("rollout", records.name, "--wait=0").err


def test_a_broken_host_is_the_obstacle_until_a_retry_which_spares_attempts(anchor, records):
    records.put("new")
    records.fail("broken")
    assert "a is broken" in anchor("rollout", records.name, "--wait=1m").err
    assert_served_alike(anchor, records)
    records.client.put(f"{records.name}/turn/2", "")
    records.attempt(id="2", host="running")
    records.attempt(id="3", host="dead")
    records.status("b", "current")
    result = anchor("rollout", records.name, "--retry", "--wait=0")
    assert (result.code, "each broken host (a)" in result.err) == (1, True)
    assert [each.key[-1:] for each in records.client.items(f"{records.name}/attempts/")] == [b"2"]


def test_wait_counts_hosts_and_reads_values_only_after_a_change(anchor, records, monkeypatch):
    def change_and_compact():
        records.put("new")
        records.compact()
        records.status("b", "current")

    reads = []
    monkeypatch.setattr(survey, "read_input", lambda *a: reads.append(a) or read_input(*a))
    records.status("a", "current")
    words = "rollout", records.name, "--min-hosts=2"
    assert "found 1 host, but --min-hosts is 2" in anchor(*words, "--wait=0").err
    reads.clear()
    pauses = [lambda: None, change_and_compact, lambda: records.status("a", "current")]
    result = anchor(*words, "--wait=1m", "--json", pauses=pauses)
    assert (result.code, len(reads)) == (0, 4)
    revisions = {each["revision"] for each in json.loads(result.out)["hosts"]}
    assert revisions == {records.client.entry(records.app + "v").mod_revision}


@pytest.mark.parametrize(
    ("stage", "seconds_left", "is_of_running_host", "code"),
    [
        ("watched", 300, True, 1),
        ("watched", -1, True, 0),
        ("suspect", 900, True, 1),
        ("suspect", 900, False, 1),  # The host that has crashed is not back yet.
        ("suspect", -1, True, 0),
        ("blamed", -1, True, 1),
        ("blamed", -1, False, 0),
    ],
)
def test_probation_is_awaited_while_a_server_can_return_to_earlier_keys(
    anchor, records, stage, seconds_left, is_of_running_host, code
):
    records.status("a", "current")
    keys = records.keys().digests if is_of_running_host else {"other/": "0"}
    end = int(time.time()) + seconds_left
    records.write(f"proven/probation-{ID}", Probation(keys, stage=stage, end=end))
    assert anchor("rollout", records.name, "--wait=0").code == 0
    result = anchor("rollout", records.name, "--wait=0", "--probation", "--json")
    assert (result.code, "--wait expired: the change is still in" in result.err) == (code, code)
    assert json.loads(result.out)["state"] == ("waiting" if code else "current")


def test_wait_mentions_a_host_whose_session_ends(anchor, records):
    records.status("a", "current")
    presence = Presence(records.client, records.root, "b")
    presence.join()
    result = anchor("rollout", records.name, "--wait=1m", pauses=[presence.close])
    assert (result.code, "b stopped or lost contact" in result.err) == (0, True)


ODD_TEXTS = "\udcff", "\ud800", "\0", "x" * 20_000
ODD_VALUES = {
    bool: (),
    int: (-1, 2**62, 10**30),
    str: ODD_TEXTS,
    list: ([1], *([text] for text in ODD_TEXTS)),
    dict: ({"app/": []}, *({text: ""} for text in ODD_TEXTS)),
}


@pytest.mark.parametrize("part", ["hosts/a", f"attempts/{ID}"])
def test_an_odd_field_in_one_record_hides_no_rollout(anchor, records, part):
    client, key = records.client, f"{records.name}/{part}"
    client.delete_prefix("rollouts/")
    records.put("bad")
    records.fail()
    fields = json.loads(client.get(key))
    for name, usual in fields.items():
        for value in ODD_VALUES[type(usual)]:
            client.put(key, json.dumps(fields | {name: value}))
            assert records.name in anchor("rollout").out, name
            assert records.name in [row.name for row in read_overview(client).rows], name
            assert fetch(client, "/rollouts")["rollouts"][0]["name"] == records.name, name
            result = anchor("rollout", records.name)  # Such a prefix may be impossible to read.
            assert result.code == 0 or (name == "prefixes" and "rejected" in result.err), name
    client.delete_prefix(records.root)


def test_a_failure_without_a_revision_hides_no_rollout(anchor, records):
    client, key = records.client, f"{records.name}/attempts/{ID}"
    records.put("bad")
    records.fail()
    client.put(key, json.dumps(json.loads(client.get(key)) | {"revision": 0, "version": 0}))
    assert (records.name, "failed") in [(row.name, row.state) for row in read_overview(client).rows]
    assert anchor("rollout", records.name).code == 0


@pytest.mark.parametrize("odd_id", ["\udcff", "x" * 20_000], ids=["not text", "too long"])
def test_a_failure_with_an_odd_id_can_be_cleared(anchor, records, odd_id):
    key = records.root + b"attempts/\xff"
    records.client.put(key, encode(Attempt(odd_id, "a")))
    assert "cleared 1 failure" in anchor("rollout", records.name, "--retry").err
    assert records.client.get(key) is None


def test_rollouts_are_listed_and_suggested(anchor, records):
    records.status("a:/etc/hosts/file", "current")
    assert re.search(rf"{records.name} +current +1 +1\n", anchor("rollout").out)
    for typo in (records.name.replace("shop", "shpo"), records.name.removeprefix("rollouts/")):
        assert f"did you mean {records.name}?" in anchor("rollout", typo).err
    for words in (["--wait=1m"], ["--retry"], [""], ["name", "--min-hosts=2"]):
        assert isinstance(parse_command_line(["rollout", *words], {}, "anchor"), UsageErrors)


@pytest.mark.parametrize("is_released", [False, True])
@pytest.mark.parametrize("command", ["revert", "undo", "import"])
def test_going_back_into_a_rollout_revives_nothing(anchor, records, command, is_released, tmp_path):
    client, file, ordinary = records.client, tmp_path / "export", f"attempts/{ID}"
    records.is_released = is_released
    records.put("{}", key=ordinary)
    during = records.attempt()
    file.write_text(anchor("export").out)
    client.delete(f"{records.name}/attempts/{ID}")
    records.put("later", key=ordinary)
    records.prove()
    records.attempt(id="2" * 16, error="exit 1")
    before = list(client.items(records.root))
    words = {"revert": ["--all", "--to", during], "undo": [f"{during + 1}-now"], "import": [file]}
    result = anchor(command, *words[command], *["--yes"] * (command != "import"))
    assert (result.code, "locks or rollouts" in result.err) == (0, True)
    assert (list(client.items(records.root)), client.get(records.app + ordinary)) == (before, b"{}")


def advice_of(anchor, records):
    """Return what ``rollout`` prints below its table. The other views must give the same advice."""
    assert_served_alike(anchor, records)
    text = anchor("rollout", records.name).err
    (served,) = fetch(records.client, "/rollouts", name=records.name)["rollouts"]
    (row,) = (each for each in read_overview(records.client).rows if each.name == records.name)
    assert served["steps"]
    assert [each for each in served["steps"] if each["text"] not in row.advice] == []
    return text


def wait_because_of(records, obstacle):
    status = Status("b", "waiting", 1, describe_pause(obstacle), records.keys().digests)
    records.write("hosts/b", status)


CRASH = Attempt(ID, "a", error="crashed", is_pause=True, until=2**40)
VANISHED = replace(CRASH, process=ID, error=health.VANISHED)
SHORTEST = probation.PROBATION_SECONDS // 60
LONGEST = SHORTEST + probation.MAX_UPTIME_SECONDS // 60
AFTER_TIE = LONGEST + probation.COMPARISON_SECONDS[-1] // 60


@pytest.mark.parametrize(
    ("pause", "advice", "other"),
    [
        (CRASH, f"for {SHORTEST} to {LONGEST} minutes, or for up to {AFTER_TIE} if", "memory"),
        (VANISHED, f"memory. The pause ends after at most {health.PAUSE_SECONDS // 60} m", "crash"),
    ],
)
def test_a_pause_says_when_it_ends_and_how_to_end_it(anchor, records, pause, advice, other):
    records.write(f"attempts/{ID}", pause)
    wait_because_of(records, pause)
    text = advice_of(anchor, records)
    assert (advice in text, other in text, "undo or correct" in text) == (True, False, True)
    assert anchor("rollout", records.name, "--json").err == ""
    (command,) = re.findall("To continue at once: anchor.pyz (.*)", text)
    assert anchor(*shlex.split(command)).err == f"cleared 1 failure\n{describe_pause(pause)}\n"


def test_a_pause_for_which_no_host_waits_gets_no_advice(anchor, records):
    records.write(f"attempts/{ID}", CRASH)
    records.status("b", "current")
    assert anchor("rollout", records.name).err == ""


def test_an_unhealthy_host_needs_a_repair_and_no_retry(anchor, records):
    pause = replace(VANISHED, error="it is down")
    status = Status("a", "unhealthy", 1, pause.error, records.keys().digests, process=ID)
    records.write(f"attempts/{ID}", pause)
    records.write("hosts/a", status)
    wait_because_of(records, pause)
    text = advice_of(anchor, records)
    assert f"Repair its server, and the rollout continues after {health.RISE} passed" in text
    assert ("undo or correct" in text, "--retry" in text) == (True, False)


def test_a_host_that_goes_first_and_a_broken_host_may_be_stopped(anchor, records):
    wait_because_of(records, Attempt(host="a"))
    assert advice_of(anchor, records).endswith("Wait for it, or stop it.\n")
    records.status("c", "broken")
    assert "fails with good keys too. Repair it, or stop it." in advice_of(anchor, records)


def test_crashes_get_the_times_of_the_retries_and_advice_on_several_writes(anchor, records):
    def crash():
        records.put("bad")
        records.attempt(error="crashed", until=2**40)
        records.status("a", "failed", ID)
        return advice_of(anchor, records)

    text = crash()
    assert "{}, {} and {} minutes".format(*(each // 60 for each in probation.RETRY_SECONDS)) in text
    assert "one at a time" not in text
    assert "one at a time" in crash()


def test_the_failure_of_a_host_that_is_gone_needs_a_retry(anchor, records):
    records.put("bad")
    records.fail()
    assert "is not running" not in advice_of(anchor, records)
    records.client.delete(f"{records.name}/hosts/a")
    assert "a is not running. If you have replaced it" in advice_of(anchor, records)
