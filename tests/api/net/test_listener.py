"""The order in which a backlog of real connections is set up."""

from contextlib import ExitStack
from unittest.mock import Mock

import gevent
import pytest
from gevent import socket
from gevent.queue import Queue

from anchor.admission.control import AdmissionControl
from anchor.api.net import listener
from anchor.api.net.listener import SETUPS_PER_ITERATION, ClientListener
from anchor.api.net.peer_state import HALF_CLOSE_SECONDS
from tests.support.linux import needs_linux


class Port:
    """A listening socket whose clients connect before it accepts any."""

    def __init__(self, stack):
        self.admission, self.iterations = Mock(wraps=AdmissionControl()), []
        self._stack = stack
        self._socket = stack.enter_context(socket.socket())
        self._socket.bind(("127.0.0.1", 0))
        self._socket.listen(100)

    def connect(self, host="127.0.0.1"):
        client = socket.create_connection(self._socket.getsockname(), source_address=(host, 0))
        return self._stack.enter_context(client)

    def set_up(self, count, max_sockets=100, is_behind=lambda: False):
        """Return the addresses of the first connections that are served."""
        served = Queue()

        def serve(_client, address):
            self.iterations.append(gevent.get_hub().loop.iteration)
            served.put(address)

        server = ClientListener(self._socket, serve, max_sockets, self.admission, is_behind)
        self._stack.callback(server.close)
        server.start()
        return [served.get(timeout=60) for _ in range(count)]


@pytest.fixture
def port(monkeypatch):
    monkeypatch.setattr(listener, "BACKLOG_SECONDS", 1000)
    monkeypatch.setattr(listener, "STARVING_SECONDS", 1000)
    with ExitStack() as stack:
        yield Port(stack)


@needs_linux
def test_addresses_take_turns_and_the_event_loop_polls_in_between(port):
    first, *others = (port.connect().getsockname() for _ in range(40))
    light = port.connect("127.0.0.2").getsockname()
    assert port.set_up(41) == [first, light, *others]
    assert max(map(port.iterations.count, port.iterations)) <= SETUPS_PER_ITERATION


@pytest.mark.parametrize("count", [SETUPS_PER_ITERATION, 3 * SETUPS_PER_ITERATION])
def test_admission_control_learns_of_connections_that_have_to_wait(port, count):
    for _ in range(count):
        port.connect()
    port.set_up(count)
    assert port.admission.note_unread.called == (count > SETUPS_PER_ITERATION)


def test_one_connection_at_a_time_is_set_up_while_established_ones_wait(port):
    addresses = [port.connect().getsockname() for _ in range(20)]
    assert port.set_up(20, is_behind=lambda: True) == addresses
    assert len(set(port.iterations)) == 20


def test_a_backlog_is_served_newest_first_without_its_closed_connections(port, monkeypatch):
    monkeypatch.setattr(listener, "BACKLOG_SECONDS", -1)
    clients = [port.connect() for _ in range(6)]
    gevent.sleep(2 * HALF_CLOSE_SECONDS)  # the timeout of the clients that give up
    for client in clients[::2]:
        client.close()
    clients[1].send(b"GET", socket.MSG_MORE)
    clients[1].shutdown(socket.SHUT_WR)
    assert port.set_up(3) == [client.getsockname() for client in clients[::-2]]
    assert port.admission.note_timeout.call_count == 3


def test_a_connection_that_has_waited_for_long_is_not_overtaken(port, monkeypatch):
    monkeypatch.setattr(listener, "BACKLOG_SECONDS", -1)
    monkeypatch.setattr(listener, "STARVING_SECONDS", -1)
    addresses = [port.connect().getsockname() for _ in range(3)]
    assert port.set_up(3) == addresses


def test_accepting_resumes_when_a_socket_is_free(port):
    addresses = [port.connect().getsockname() for _ in range(5)]
    assert port.set_up(5, max_sockets=2) == addresses
