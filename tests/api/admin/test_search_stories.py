"""The line, ``doctor`` and the metrics agree with the truth and with each other.

A story changes jobs, services, rollouts, unrelated keys, the time and the permissions between
polls. It knows what each item's state is, because it has chosen that state before its keys.
"""

import random
import re
import time
from collections import Counter
from types import SimpleNamespace

import gevent
import pytest
from gevent.event import Event

from anchor.api.admin import diagnosis, key_searches, service_counts
from anchor.api.kv import jobs
from anchor.conventions.jobs import Miss, Outcome, Progress, Record, Run
from anchor.conventions.rollouts import Attempt, Status, digest_of, encode
from anchor.diagnostics import failed_rollouts, local_rollouts, record_index
from anchor.fsm import encode_delete, encode_put
from anchor.security.access_policy import NO_CALLER, current_caller
from anchor.security.permissions import Permissions, merge_ranges, prefix_range
from tests.support.api.instance_keys import keys_of
from tests.support.api.secured_app import SecuredApp
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.scale import scaled
from tests.support.work import executed_lines, lines_by_step

TOPICS = JOBS, SERVICES, ROLLOUTS = "jobs", "services", "rollouts"
OK, BAD, UNPROVEN = "ok", "bad", "unproven"
NAMES = [f"{team}{n}" for team in "az" for n in range(3)]  # The queues lie between the teams.
START = int(time.time())
LATER_SECONDS = 3600
LIMITS = {
    JOBS: (jobs, "MAX_JOBS"),
    SERVICES: (service_counts, "MAX_INSTANCES"),
    ROLLOUTS: (failed_rollouts, "MAX_RECORDS"),
}
PROBLEM_SAMPLES = {
    JOBS: r'anchor_job_problem\{name="jobs/(\w+)"',
    SERVICES: r'anchor_service_instances\{service="(.*)",state="(?:failing|lost)"\} [1-9]',
    ROLLOUTS: r'anchor_rollout_failed\{rollout="rollouts/(\w+)"',
}


def job_keys(name, state, now, due=None):
    now_ms = 1000 * now
    last = Outcome("web1", now_ms, now_ms, *((3, "exited with 3") if state == BAD else (0, "")))
    due_ms = 1000 * (due or now + 1000 * LATER_SECONDS)
    progress = Progress(None if state == UNPROVEN else last, next_ms=due_ms, due_ms=due_ms)
    record = Record(now_ms, "a process", "@every 1000h", ((now_ms, now_ms),), progress)
    return {f"jobs/{name}.ticks": record.encode()}


def service_keys(name, state, count=1):
    first = {OK: "healthy", BAD: "failing", UNPROVEN: "maintenance"}[state]
    states = [first, *["maintenance" if state == UNPROVEN else "healthy"] * (count - 1)]
    found = (keys_of(name, f"h{n}:1", each) for n, each in enumerate(states))
    return {key: value for keys in found for key, value in keys.items()}


def rollout_keys(name, state, count=1, *, is_in_turn=False):
    """A failure is an attempt whose turn is gone, and so depends on the absence of a key."""
    root, prefix = f"rollouts/{name}/", f"config/{name}/"
    digests = {prefix: digest_of({b"v": b"1"})}
    keys = {f"{prefix}v": "1"}
    for n in range(count):
        status = Status(f"h{n}", "waiting" if state == UNPROVEN else "current", prefixes=digests)
        keys[f"{root}hosts/h{n}"] = encode(status)
    if state == BAD or is_in_turn:
        keys[f"{root}attempts/1"] = encode(Attempt("1", "other", 2, digests, [prefix]))
    if state != BAD and is_in_turn:
        keys[f"{root}turn/1"] = ""
    return keys


@pytest.fixture(autouse=True)
def clock(monkeypatch):
    clock = SimpleNamespace(seconds=START)
    clock.time = lambda: clock.seconds
    for module in (jobs, key_searches):
        monkeypatch.setattr(module, "time", clock)
    return clock


@pytest.fixture
def app(store, monkeypatch):
    monkeypatch.setattr(key_searches, "WAIT_SECONDS", 600)
    yield SecuredApp(store)
    current_caller.set(NO_CALLER)


def write(app, keys, deleted=()):
    commands = [encode_put(key.encode(), value.encode()) for key, value in keys.items()]
    commands += (encode_delete(key.encode()) for key in deleted)
    for start in range(0, len(commands), 500):
        app.store.commit(*commands[start : start + 500])


def grants(*prefixes):
    ranges = merge_ranges(prefix_range(each.encode()) for each in prefixes)
    return Permissions(ranges, sees_state=True)


def prefixes_of(topic, name=""):
    return [f"{topic}/{name}", *[f"instance-states/services/{name}"] * (topic == SERVICES)]


def poll(app, user="admin"):
    """Return what the three views show, by topic."""
    line = {
        each["topic"]: each for each in app.request(user, "GET", "/applications").json["topics"]
    }
    metrics = app.request(user, "GET", "/metrics").text
    findings = app.request(user, "GET", "/doctor").json["findings"]
    return {
        topic: SimpleNamespace(
            line=(line[topic]["result"], line[topic]["summary"]),
            problems=set(re.findall(PROBLEM_SAMPLES[topic], metrics)),
            gaps=set(re.findall(rf'incomplete\{{reason="(\w+)",search="{topic}"\}} 1', metrics)),
            warnings=[
                each["message"]
                for each in findings
                if each["check"] == topic and each["result"] != "pass"
            ],
        )
        for topic in TOPICS
    }


class Story:
    """Changes the store at random, and keeps the truth."""

    def __init__(self, seed, app, clock, monkeypatch):
        self.rng, self.app, self.clock = random.Random(seed), app, clock
        self.states = {topic: {} for topic in TOPICS}
        self.keys, self.sizes = {}, {topic: {} for topic in TOPICS}
        self.late_jobs, self.changed_configs = set(), set()
        self.scopes = dict.fromkeys(TOPICS, "")  # the start of the names that the team may read
        self.reads_configs = False
        app.add_user("team", grants(*(each for topic in TOPICS for each in prefixes_of(topic))))
        self.limits = {topic: self.rng.choice([4, 1000, 1000]) for topic in TOPICS}
        for topic, limit in self.limits.items():
            monkeypatch.setattr(*LIMITS[topic], limit)
        monkeypatch.setattr(service_counts, "MAX_SERVICES", 1)
        monkeypatch.setattr(diagnosis, "_MAX_PROBLEMS", 2)
        monkeypatch.setattr(record_index, "_PAGE_CHANGES", 7)
        monkeypatch.setattr(record_index, "MAX_CHANGES", 30)

    def step(self):
        steps = [self.set_item] * 8
        steps += self.fill_queue, self.grant, self.wait, self.compact, self.change_config
        self.rng.choice(steps)()

    def set_item(self):
        rng = self.rng
        topic, name, count = rng.choice(TOPICS), rng.choice(NAMES), rng.randint(1, 2)
        state = rng.choice([OK, OK, OK, BAD, UNPROVEN, None])
        keys = {}
        if topic == JOBS:
            self.late_jobs.discard(name)
        if topic == ROLLOUTS:
            self.changed_configs.discard(name)
        if state and topic == JOBS:
            if due := rng.choice([None, self.clock.seconds + 10]):
                self.late_jobs.add(name)
            keys, count = job_keys(name, state, self.clock.seconds, due), 1
        elif state and topic == SERVICES:
            keys = service_keys(name, state, count)
        elif state:
            keys = rollout_keys(name, state, count, is_in_turn=rng.random() < 0.3)
            count = len(keys) - 1
        write(self.app, keys, self.keys.get((topic, name), {}).keys() - keys)
        self.keys[topic, name], self.sizes[topic][name] = keys, count if state else 0
        self.states[topic][name] = state

    def fill_queue(self):
        prefix = self.rng.choice(["jobs/queue/", "rollouts/queue/", "services/queue/deep/", "x/"])
        names = (f"{prefix}{n}{self.rng.choice(['', '.ticks', '/hosts/a'])}" for n in range(40))
        write(self.app, dict.fromkeys([*names][: self.rng.randint(1, 40)], "{}"))

    def grant(self):
        self.scopes = {topic: self.rng.choice(["", "", "a", "z1", "none"]) for topic in TOPICS}
        self.reads_configs = self.rng.random() < 0.5
        prefixes = [each for item in self.scopes.items() for each in prefixes_of(*item)]
        self.app.grant("team", grants(*prefixes, *["config/"] * self.reads_configs))

    def wait(self):
        self.clock.seconds += LATER_SECONDS
        self.states[JOBS] |= dict.fromkeys(self.late_jobs, BAD)

    def compact(self):
        body = f'{{"revision":{self.app.store.state.revision}}}'
        self.app.request("admin", "POST", "/compact", body)

    def change_config(self):
        name = self.rng.choice(NAMES)
        self.changed_configs.add(name)
        write(self.app, {f"config/{name}/v": "2"})

    def visible_states(self, user, topic):
        scope = self.scopes[topic] if user == "team" else ""
        states = {n: each for n, each in self.states[topic].items() if each and n.startswith(scope)}
        if topic == ROLLOUTS and (user == "admin" or self.reads_configs):
            states |= dict.fromkeys(self.changed_configs & states.keys(), UNPROVEN)
        return states

    def check(self, user):
        for topic, shown in poll(self.app, user).items():
            states = self.visible_states(user, topic)
            bad = {name for name, state in states.items() if state == BAD}
            is_over = sum(self.sizes[topic].values()) > self.limits[topic]
            is_denied = user == "team" and self.scopes[topic]
            gaps = {*["limit"] * is_over, *["denied"] * bool(is_denied)}
            assert shown.gaps == gaps, f"the {topic} report a wrong gap"
            assert shown.problems <= bad, f"the {topic} show a false or unreadable problem"
            assert is_over or shown.problems == bad, f"the {topic} hide a problem"
            check_agreement(shown, states)


def check_agreement(shown, states):
    (result, summary), problems = shown.line, shown.problems
    named = {name for each in shown.warnings for name in re.findall(r"[/'](\w\d)'", each)}
    omitted = sum(int(n) for each in shown.warnings for n in re.findall(r"(\d+) more", each))
    assert named <= problems
    assert len(named) + omitted == len(problems)
    assert sum("could not check" in each for each in shown.warnings) == len(shown.gaps)
    assert bool(shown.warnings) == bool(problems or shown.gaps)
    ok, total = Counter(states.values())[OK], len(states)
    if problems:
        assert result in {"fail", "warn"}
    elif shown.gaps:
        assert result in {"denied", "unknown"}
    elif ok == total > 0:
        assert (result, summary.split()[::2]) == ("pass", [str(ok), "ok"])
    else:
        assert result == "neutral"
        assert summary.startswith(f"{ok} of {total} " if total else "no ")


@pytest.mark.costly
@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + scaled(6)))
def test_all_views_show_the_truth(seed, app, clock, monkeypatch):
    story = Story(seed, app, clock, monkeypatch)
    for _ in range(20):
        for _ in range(story.rng.randint(1, 5)):
            story.step()
        story.check(story.rng.choice(["admin", "team"]))


@pytest.mark.parametrize(
    ("topic", "bound"),
    [
        *LIMITS.items(),
        (JOBS, (record_index, "MAX_BYTES")),
        (ROLLOUTS, (local_rollouts, "MAX_PREFIXES")),
    ],
    ids=[*LIMITS, "bytes", "prefixes"],
)
def test_every_view_reports_an_exceeded_limit(app, monkeypatch, topic, bound):
    monkeypatch.setattr(*bound, 1)
    write(app, items(3))
    shown = poll(app)[topic]
    assert shown.line == ("unknown", f"{topic} not checked"), "a truncated search is not reported"
    assert shown.gaps == {"limit"}
    assert shown.warnings == [f"could not check all {topic}, because there are too many records"]
    write(app, {}, items(3))
    assert poll(app)[topic].line == ("neutral", f"no {topic}")


def test_a_verdict_reveals_no_change_of_an_unreadable_prefix(app):
    app.add_user("team", grants("rollouts/"))
    write(app, rollout_keys("a1", BAD) | {"config/a1/v": "2"})
    assert [poll(app, user)[ROLLOUTS].problems for user in ("admin", "team")] == [set(), {"a1"}]


def test_an_update_that_began_before_a_failure_does_not_call_the_job_ok(app, monkeypatch):
    update, has_read, may_finish = jobs.JobSearch.update, Event(), Event()

    def update_slowly(*arguments):
        update(*arguments)
        has_read.set()
        may_finish.wait()

    poll(app)
    monkeypatch.setattr(jobs.JobSearch, "update", update_slowly)
    write(app, job_keys("a1", OK, START))
    first = gevent.spawn(app.request, "admin", "GET", "/applications")
    has_read.wait()
    write(app, job_keys("a1", BAD, START))
    gevent.spawn(may_finish.set)  # It runs once the next poll waits.
    assert poll(app)[JOBS].line == ("fail", "1 job failed")
    first.get()


def test_a_running_job_is_ok_only_if_its_previous_run_has_succeeded(app):
    now_ms = 1000 * START
    success = Outcome("web1", now_ms - 9, now_ms - 8, 0)
    miss = Miss(now_ms - 7, now_ms - 6, "the run was skipped")
    running = Progress(running=(Run("a process", "web1", now_ms, now_ms),), max_wait_ms=3_900_000)
    for progress, expected in (
        (running, "0 of 1 job ok"),
        (running._replace(last=success), "1 job ok"),
        (running._replace(last=success, misses=(miss,)), "0 of 1 job ok"),
    ):
        record = Record(now_ms, "a process", "@every 1h", ((now_ms, now_ms),), progress)
        write(app, {"jobs/a1.ticks": record.encode()})
        assert poll(app)[JOBS].line[1] == expected


def items(count, state=OK, start="n"):
    keys = {}
    for name in (f"{start}{n}" for n in range(count)):
        keys |= job_keys(name, state, START) | service_keys(name, state) | rollout_keys(name, state)
    return keys


def work_of_poll(app, user="admin"):
    return executed_lines(app.request, user, "GET", "/applications")


@pytest.mark.costly
def test_the_metrics_name_every_problem_and_doctor_counts_them(app):
    write(app, items(120, BAD))
    for shown in poll(app).values():
        assert (len(shown.problems), shown.gaps, len(shown.warnings)) == (120, set(), 21)
        assert shown.warnings[-1].endswith("have 100 more problems")


@pytest.mark.extended
def test_a_long_queue_and_a_large_rollout_hide_nothing(app):
    write(app, {f"jobs/queue/{n}": "x" for n in range(60_000)} | rollout_keys("big", OK, 5000))
    write(app, items(1, BAD, "z"))
    assert [(each.problems, each.gaps) for each in poll(app).values()] == [({"z0"}, set())] * 3


@pytest.mark.costly
def test_a_busy_queue_causes_no_rescan(app):
    def work_after_a_write():
        work_of_poll(app)
        write(app, {f"{topic}/queue/deep/new": "x" for topic in TOPICS})
        return work_of_poll(app)

    write(app, items(5))
    short = work_after_a_write()
    write(app, {f"{topic}/queue/deep/{n}": "x" for topic in TOPICS for n in range(1500)})
    assert work_after_a_write() < short + 4500  # less than one line for each key


@pytest.mark.costly
def test_further_teams_repeat_no_search(app):
    teams = [f"team{n}" for n in range(12)]
    for n, team in enumerate(teams):
        own = f"instance-states/services/big{n}/", f"config/big{n}/"
        app.add_user(team, grants("jobs/", "services/", "rollouts/", *own))
    write(app, service_keys("big0", OK, 300) | rollout_keys("big0", OK, 300) | items(2))
    search = work_of_poll(app)
    first, second = ([work_of_poll(app, team) for team in teams] for _ in range(2))
    assert sum(first) < search
    assert max(second) < search / 50


@pytest.mark.costly
def test_the_steps_of_a_scrape_do_not_grow_with_the_problems(app, monkeypatch):
    monkeypatch.setattr("anchor.event_loop.yielding.YIELD_INTERVAL_SECONDS", 0)

    def longest_step():
        return max(lines_by_step(app.request, "admin", "GET", "/metrics"))

    poll(app)
    few = longest_step()
    write(app, items(150, BAD))
    assert longest_step() < few + 150 * 20
