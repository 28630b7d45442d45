"""Runs a node, an OpenID provider and oauth2-proxy, with the commands of ``login-people.md``."""

import json
import os
import re
import shlex
import shutil
import subprocess
from contextlib import ExitStack, contextmanager
from pathlib import Path
from types import SimpleNamespace

from anchor.cli.usage import manual
from tests.console.clusters import cluster_with_tokens
from tests.support.agent.discovery_page import adapted
from tests.support.cli.processes import ROOT
from tests.support.cluster.processes import command
from tests.support.console.tabs import origin
from tests.support.docs.document import commands_in
from tests.support.ports import free_ports
from tests.support.programs import conda, npm
from tests.support.programs.proxies import running_server

SIGN_IN = "Sign in with OpenID Connect"  # the button on oauth2-proxy's own page
PAGE = (manual.DIRECTORY / "login-people.md").read_text()
COMMANDS = [each.text for each in commands_in(PAGE)]
CLAIMS_IN_ID_TOKEN = {"conformIdTokenClaims": False}


def proxy_directory():
    return conda.require_package("oauth2-proxy=7.15.1")


def provider_command():
    return npm.command(Path(__file__).with_name("provider.js"))


def advised_flags(first, host=""):
    """Return the flags in the page's text that start with ``first``."""
    return re.search(f"`({first} .*?)`", PAGE)[1].replace("HOST", host).split()


@contextmanager
def running_redis():
    """Yield the address of a server that stores nothing on disk."""
    (port,) = free_ports(1)
    program = conda.require_package("redis-server=8.8.0") / "redis-server"
    with running_server([program, "--bind", "127.0.0.1", "--port", str(port), "--save", ""], port):
        yield f"127.0.0.1:{port}"


class Site:
    """The programs' addresses and their common directory. The console is on another site."""

    def __init__(self, directory, node):
        self.directory, self.node = directory, node
        self.provider, self.console = (
            SimpleNamespace(host=host, http_port=port, tls_context=True)
            for host, port in zip(("127.0.0.1", "console.localhost"), free_ports(2), strict=True)
        )
        self.environment = os.environ | {
            "PATH": f"{proxy_directory()}:{os.environ['PATH']}",
            "PYTHONPATH": str(ROOT),
            "ANCHOR_ENDPOINTS": node.url,
        }

    def command(self, part):
        """Return the page's only command that contains ``part``, with the addresses replaced."""
        (text,) = (each for each in COMMANDS if part in each)
        for old, new in {
            "./anchor.pyz": shlex.join(command()),
            "https://id.example.com": origin(self.provider),
            "https://anchor.example.com": origin(self.console),
            "https://host1:8001": origin(self.node),
            " :443": f" 127.0.0.1:{self.console.http_port}",
        }.items():
            text = text.replace(old, new)
        return text

    def run(self, part, more="", changes=None):
        """Run a command of the page as an administrator, and return its output."""
        line = ["bash", "-ec", f"{adapted(self.command(part), changes or {})} {more}"]
        return subprocess.check_output(line, cwd=self.directory, env=self.environment, text=True)

    def set_people(self, groups_by_address):
        """Replace the provider's accounts."""
        (self.directory / "people.new").write_text(json.dumps(groups_by_address))
        (self.directory / "people.new").replace(self.directory / "people.json")

    def log_in(self, tabs, address):
        """Open the console in a new browser, and log in at the provider."""
        page = tabs.blank(self.console, self.provider)
        page.goto(origin(self.console))
        page.get_by_role("button", name=SIGN_IN).click()
        page.get_by_role("textbox").fill(address)
        page.keyboard.press("Enter")
        return page


@contextmanager
def running_site(directory, token_seconds, refresh_seconds, settings=CLAIMS_IN_ID_TOKEN):
    """Yield a ``Site`` whose node trusts the provider. Set XDG_CONFIG_HOME first.

    ``settings`` overrides the provider's defaults. The proxy gets the flags that the page advises.
    """
    provider = provider_command()
    with cluster_with_tokens(directory, 1) as cluster, ExitStack() as stack:
        site = Site(directory, cluster.leader())
        # The node's certificate is valid for 127.0.0.1, so the other two servers use it too.
        shutil.copy(directory / "secure/node1/node.crt", directory / "console.crt")
        shutil.copy(directory / "secure/node1/node.key", directory / "console.key")
        (directory / "client.secret").write_text("secret")
        port = site.provider.http_port
        provider += [str(port), f"{origin(site.console)}/oauth2/callback", str(token_seconds)]
        provider.append(json.dumps(settings))
        stack.enter_context(running_server(provider, port, cwd=directory))

        site.run("issuer add", "--issuer-ca secure/ca.crt")
        site.run("> cookie.secret")
        refresh = {"--cookie-refresh 1m": f"--cookie-refresh {refresh_seconds}s"}
        proxy = ["env", *shlex.split(adapted(site.command("oauth2-proxy"), refresh))]
        proxy += advised_flags("--prompt")
        if settings.get("rotateRefreshToken"):
            proxy += advised_flags("--session-store-type", stack.enter_context(running_redis()))
        port = site.console.http_port
        stack.enter_context(running_server(proxy, port, cwd=directory, env=site.environment))
        yield site
