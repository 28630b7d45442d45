"""Runs instances, and proxies whose configuration ``sync`` maintains."""

import http.client
import os
import shlex
import signal
import subprocess
import sys
import threading
from collections import Counter, deque
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from itertools import count
from pathlib import Path

from tests.support.agent import discovery_page as page
from tests.support.agent.syncing import text_of
from tests.support.cli.processes import COMMAND, environment
from tests.support.cluster import forking
from tests.support.cluster.processes import RESPONSE_SECONDS, children_of
from tests.support.ports import free_ports
from tests.support.programs.proxies import NGINX, haproxy_program, is_listening, nginx_program
from tests.support.waiting import eventually

SERVER = Path(__file__).with_name("server.py")
CONNECTIONS = 4  # for each proxy
RECENT_RESPONSES = 30
PAUSE_SECONDS = 0.01  # between the requests of a connection


@contextmanager
def running(command, directory, **variables):
    """Yield a process, and kill its process group afterwards."""
    options = {"cwd": directory, "env": environment(**variables), "stdin": subprocess.DEVNULL}
    with forking.Popen(command, start_new_session=True, **options) as process:
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def new_address(host="127.0.0.1"):
    return f"{host}:{free_ports(1)[0]}"


def register_command(part, address, *flags):
    """Return the manual's command that contains ``part``, for a test server at this address."""
    server = shlex.join([*flags, "--", sys.executable, "-I", "-S", str(SERVER), address])
    return [*COMMAND, *page.command_with(part, {"10.0.0.7:8080": address, "-- ./server": server})]


class Proxy:
    """nginx or HAProxy with the manual's template and command.

    Retries are off by default: they would hide a server that stops before it is deregistered.
    """

    def __init__(self, kind, directory, endpoints, *, retries=False):
        self._retries = retries
        self.kind, self.directory = kind, directory / kind
        (self.port,) = free_ports(1)
        self.file = self.directory / "web.conf"
        self._variables = {"ANCHOR_ENDPOINTS": endpoints}
        self.directory.mkdir()
        (self._prepare_nginx if kind == "nginx" else self._prepare_haproxy)()

    def _prepare_nginx(self):
        retries = "" if self._retries else "proxy_next_upstream off;"
        site = f"location / {{ proxy_pass http://web; {retries} }}"
        block = f"include web.conf; server {{ listen 127.0.0.1:{self.port}; {site} }}"
        main = NGINX.replace("master_process off;", "") % block
        (self.directory / "nginx.conf").write_text(main)
        (self.directory / "upstream.j2").write_text(page.file_text("upstream.j2"))
        self._start = [str(nginx_program()), f"-p{self.directory}", "-cnginx.conf", "-estderr"]
        nginx = shlex.join(self._start)
        changes = {
            "/etc/nginx/conf.d/web.conf": self.file,
            "nginx -t": f"{nginx} -qt",
            "nginx -s reload": self._counted(f"{nginx} -s reload"),
        }
        self._sync = page.command_with("nginx -t", changes)

    def _prepare_haproxy(self):
        changes = {"bind :80": f"bind 127.0.0.1:{self.port}"}
        if not self._retries:
            changes["option redispatch 1"] = "retries 0"
        (self.directory / "haproxy.j2").write_text(page.file_text("haproxy.j2", changes))
        program, libraries = haproxy_program()
        self._variables |= libraries
        self._start = [program, "-W", "-db", "-q", "-f", self.file]
        changes = {
            "/etc/haproxy/haproxy.cfg": self.file,
            "haproxy -c": f"{program} -c",
            "systemctl reload haproxy": self._counted("kill -USR2 $(cat pid)"),  # as its unit does
        }
        self._sync = page.command_with("haproxy.j2", changes)

    @staticmethod
    def _counted(reload):
        return shlex.join(["sh", "-c", f"echo >> reloads; {reload}"])

    @contextmanager
    def running(self, *flags):
        """Write the first file, start the proxy, and then run ``sync`` with these flags."""
        words = self._sync[: self._sync.index("--")]
        once = [*COMMAND, *words, "--once", "--allow-empty"]
        with running(once, self.directory, **self._variables) as process:
            assert process.wait() == 0
        with running(self._start, self.directory, **self._variables) as proxy:
            (self.directory / "pid").write_text(str(proxy.pid))
            eventually("the proxy listens", lambda: is_listening(self.port))
            sync = [*COMMAND, *words, *flags, *self._sync[len(words) :]]
            self._running_sync = partial(running, sync, self.directory, **self._variables)
            with ExitStack() as self._syncs:
                self.restart_sync()
                yield self

    def restart_sync(self):
        self._syncs.close()
        self._syncs.enter_context(self._running_sync())

    @property
    def reloads(self):
        return len(text_of(self.directory / "reloads") or "")

    @property
    def has_old_workers(self):
        """Whether a process with an earlier configuration may still be serving a request."""
        return len(children_of(int(text_of(self.directory / "pid")))) > 1

    def lists(self, address):
        return address in self.file.read_text().replace(";", " ").split()

    def connection(self):
        return http.client.HTTPConnection("127.0.0.1", self.port, timeout=RESPONSE_SECONDS)

    def status(self):
        with closing(self.connection()) as connection:
            connection.request("GET", "/")
            return connection.getresponse().status


class Load:
    """Sends GET and POST requests through a proxy, and repeats none.

    Half of HAProxy's connections are persistent. None of nginx's is, because it closes them at a
    reload, when a request may be on its way.
    """

    def __init__(self, proxy):
        self.failures = []
        self.successes = Counter()  # by method
        self.pause_seconds = PAUSE_SECONDS
        self._proxy = proxy
        self._recent = deque(maxlen=RECENT_RESPONSES)
        self._stopped = threading.Event()
        self._threads = [
            threading.Thread(target=self._send, args=(proxy.kind == "haproxy" and number % 2,))
            for number in range(CONNECTIONS)
        ]

    def __enter__(self):
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self._stopped.set()
        for thread in self._threads:
            thread.join()

    @property
    def servers(self):
        """The process IDs of the servers that sent the latest responses; None is a failure."""
        return set(self._recent.copy())

    def _send(self, is_persistent):
        with closing(self._proxy.connection()) as connection:
            for number in count():
                if self._stopped.wait(self.pause_seconds):
                    return
                method, body = ("POST", b"%d" % number) if number % 2 else ("GET", b"")
                try:
                    connection.request(method, "/", body or None)
                    response = connection.getresponse()
                    server, _, echo = response.read().partition(b"\n")
                    failure = (response.status, echo) != (200, body) and response.status
                except (OSError, http.client.HTTPException) as error:
                    failure = error
                if failure:
                    self.failures.append(f"{self._proxy.kind}: {method}: {failure!r}")
                else:
                    self.successes[method] += 1
                self._recent.append(None if failure else int(server.split()[1]))
                if failure or not is_persistent:
                    connection.close()


def server_pid(address):
    """Wait for the server at this address, and return its process ID."""

    def request():
        with closing(http.client.HTTPConnection(address, timeout=RESPONSE_SECONDS)) as connection:
            with suppress(ConnectionRefusedError):
                connection.request("GET", "/")
                return int(connection.getresponse().read().split()[1])
            return None

    return eventually(f"{address} responds", request)
