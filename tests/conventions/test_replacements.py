"""Lost instances stop counting once others have replaced them."""

import time
from contextlib import ExitStack

import pytest

from anchor.conventions.instance_states import FAILING, LOST, InstanceState
from anchor.conventions.replacements import KeyEvent, find_replaced
from tests.support.agent.discovery_programs import new_address, running
from tests.support.cli.processes import COMMAND
from tests.support.cluster.processes import running_cluster
from tests.support.diagnostics.fixing import failing, wait_for
from tests.support.waiting import eventually

KINDS = {"+": "put", "-": "delete", "!": "expire", ".": "start"}
CASES = {  # the lost instances, the events with their seconds, and the number of replaced ones
    "no successor": ("a", "+a0 +b5 !a30", 0),
    "killed right after a common start": ("a", "+a0 +b1 !a11", 0),
    "a successor before the expiry": ("a", "+b91 !a100", 1),
    "a successor after a crash": ("a", "-a100 +b5000", 1),
    "one successor for two": ("ab", "+c91 !a100 !b100", 1),
    "killed one after another": ("ab", "+c91 +d96 !a100 !b105", 2),
    "a crash loop": ("abc", "-a0 +b1 -b2 +c3 -c4 +d5", 3),
    "the successor is lost too": ("ab", "-a0 +b1 -b5000", 1),
    "another restarts": ("a", "!a0 -b50 +b55", 0),
    "another moves": ("a", "!a0 +c50 -b55", 0),
    "another fails": ("a", "!a0 +b1 -f50", 1),
    "the service shrinks much later": ("a", "!a0 +b1 -c5000", 1),
    "another that crashed first returns": ("a", "-b0 -a1 +b5000", 0),
    "another that was restarting returns": ("a", "-b0 -a1 .b4 +b5", 0),
    "a successor at an address that is long unused": ("a", "+a0 -b5 -a5000 +b5001 .b5001", 1),
    "a successor at its predecessor's predecessor's address": ("a", "-b0 +a1 -a50 +b51", 1),
    "it fails to start where another once ran": ("n", "-n0 +b1 .n2", 0),
    "another that could not start is repaired": ("a", "-b0 .b1 -a5000 +b5001", 0),
    "another restarts during its maintenance": ("a", "-b0 .b1 -a50 .b60 +b70", 0),
    "the loss is compacted": ("a", "+b0", 0),
}


def replaced(lost, history, ttl_seconds=10):
    states = dict.fromkeys(lost, LOST) | {"f": FAILING}
    down = [InstanceState(k, None, v, None, "", k != "n", ttl_seconds) for k, v in states.items()]
    events = [KeyEvent(word[1], KINDS[word[0]], int(word[2:])) for word in history.split()]
    return len(find_replaced(down, events))


@pytest.mark.parametrize(("lost", "history", "expected"), CASES.values(), ids=CASES)
def test_instances_are_replaced_when_the_service_regains_its_size(lost, history, expected):
    assert replaced(lost, history) == expected


def test_a_successor_may_precede_the_expiry_by_the_ttl():
    assert [replaced("a", "+b50 !a100", ttl_seconds) for ttl_seconds in (10, 60)] == [0, 1]


@pytest.mark.system
def test_killed_instances_are_reported_until_they_are_replaced_on_new_ports(tmp_path):
    def start():
        command = [*COMMAND, "register", "web", new_address(), "--ttl=5s"]
        return stack.enter_context(running(command, tmp_path, ANCHOR_ENDPOINTS=node.url))

    def wait_for_count(state, count):
        sample = f'anchor_service_instances{{service="web",state="{state}"}} {count}.0'
        eventually(
            sample, lambda: sample in str(node.request("GET", "/metrics")), poll_seconds=0.25
        )

    with running_cluster(tmp_path, 1) as cluster, ExitStack() as stack:
        [node] = cluster.nodes
        first = start()
        wait_for_count("healthy", 1)
        time.sleep(2)  # Instances that start together do not replace each other.
        first.kill()
        second = start()
        wait_for_count("replaced", 1)
        assert "services" not in failing(node)
        second.kill()
        wait_for_count("lost", 1)
        wait_for(node, "services", "warn", "1 lost, 0 healthy")
        start()
        wait_for_count("replaced", 2)
        wait_for_count("lost", 0)
