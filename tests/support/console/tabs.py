"""Opens the console in browser tabs, and records everything that must never happen in one."""

from __future__ import annotations

from playwright.sync_api import Browser, BrowserContext, ConsoleMessage, Page, Request, expect

from tests.support.cluster.processes import RESPONSE_SECONDS, NodeProcess

DESKTOP = {"width": 1280, "height": 800}
PHONE = {"width": 375, "height": 740}
MARKUP = "<img src=x onerror=alert(1)><script>alert(2)</script>"
"""Text for keys, values, names and messages. A tab fails its test if this becomes elements."""

expect.set_options(timeout=RESPONSE_SECONDS * 1000)


def origin(node: NodeProcess) -> str:
    return f"{'https' if node.tls_context else 'http'}://{node.host}:{node.http_port}"


def log_in(page: Page, token: str) -> None:
    page.get_by_label("Token", exact=True).fill(token)
    page.keyboard.press("Enter")
    expect(page.get_by_role("button", name="Log out")).to_be_visible()


def assert_fits(page: Page) -> None:
    """Check that the page does not scroll sideways."""
    assert page.evaluate("document.documentElement.scrollWidth") <= page.viewport_size["width"]


class Tabs:
    """Opens tabs, each with its own storage.

    ``problems`` lists uncaught errors, violations of the content security policy, calls of
    ``alert`` and requests to other hosts.
    """

    def __init__(self, browser: Browser) -> None:
        self._browser = browser
        self._contexts: list[BrowserContext] = []
        self.problems: list[str] = []

    def open(
        self, node: NodeProcess, view: str = "", *, token: str | None = None, **options
    ) -> Page:
        """Open a view such as ``keys?key=a``, and log in with the token if the node has one.

        The default is the administrator's token, and "" stays on the login page. The options are
        those of ``blank``.
        """
        page = self.blank(node, **options)
        page.goto(f"{origin(node)}/ui/#/{view}")
        if token := node.token if token is None else token:
            log_in(page, token)
        return page

    def blank(self, *nodes: NodeProcess, phone=False, theme="light", **options) -> Page:
        """Open an empty tab that may send requests to these nodes."""
        options = {"viewport": PHONE if phone else DESKTOP, "color_scheme": theme, **options}
        context = self._browser.new_context(ignore_https_errors=True, **options)
        self._contexts.append(context)
        context.set_default_timeout(RESPONSE_SECONDS * 1000)
        allowed = tuple(f"{kind}{origin(node)}/" for node in nodes for kind in ("", "blob:"))

        def check_request(request: Request) -> None:
            if not request.url.startswith(allowed):
                self.problems.append(f"a request to another host: {request.url}")

        def reject_dialog(dialog) -> None:
            self.problems.append(f"a script opened a dialog: {dialog.message}")
            dialog.dismiss()

        context.on("request", check_request)
        context.on("dialog", reject_dialog)
        context.on("console", self._check_message)
        context.on(
            "weberror", lambda each: self.problems.append(each.error.stack or str(each.error))
        )
        return context.new_page()

    def _check_message(self, message: ConsoleMessage) -> None:
        # Chromium also logs every failed request, which the console handles.
        if message.type == "error" and not message.text.startswith("Failed to load resource"):
            self.problems.append(message.text)

    def close(self) -> None:
        """Close all tabs, and fail if any had a problem."""
        while self._contexts:
            self._contexts.pop().close()
        assert not self.problems, "\n".join(self.problems)
