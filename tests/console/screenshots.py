"""``python -m tests.console.screenshots DIR [VIEW…]``: takes screenshots of a demo cluster.

Each view is shown in both themes and at phone width, first with an empty cluster and then with data
and load. A view can have parameters, as in ``keys?key=config/checkout/settings``. The names
in ``SCENES`` stand for states of the table of settings, which need the data.

``examples/console.png`` is the light result of ``cluster --only full --wait 60 --height 734
--scale 1.5 --warm-up 20``, on an idle machine. ``examples/compare.png`` is that of
``settings-compare --only full``.
"""

from __future__ import annotations

import argparse
import io
import os
import re
import tempfile
import time
from contextlib import closing, redirect_stdout
from pathlib import Path

from playwright.sync_api import expect

from tests.console import demo
from tests.console.clusters import cluster_with_tokens
from tests.support.console.chromium import running_browser
from tests.support.console.key_store import press, put
from tests.support.console.tabs import DESKTOP, PHONE, Tabs

VIEWS = ("login", "cluster", "keys", "history", "locks", "services", "rollouts", "usage", "access")
LOOKS = {
    "light": ("light", DESKTOP),
    "dark": ("dark", DESKTOP),
    "phone": ("light", PHONE | {"width": 390}),
    "phone-dark": ("dark", PHONE | {"width": 390}),
}
TABLE, COMPARISON = "keys?prefix=prod/shop/", "keys?prefix=staging/shop/&compare=prod/shop/"


def edit_settings(page, _node):
    press(page, "Edit")
    page.get_by_label("Value of db/pool").fill("64")
    press(page, "Remove features/old-cart")
    press(page, "Add a key")
    page.keyboard.type("features/wish-list")
    page.get_by_label("Value of features/wish-list").fill("true")
    page.get_by_label("Value of banner").fill("Free shipping until Monday ")


def meet_conflict(page, node):
    edit_settings(page, node)
    press(page, "Review")
    put(node, "prod/shop/db/pool", "30")
    press(page, "Save")
    expect(page.get_by_role("alert")).to_be_visible()


def tick_rows(page, _node):
    for name in ("db/pool", "features/fast-search", "limits.json", "payments/api-key"):
        page.get_by_label(f"Copy {name}").check()


def review_copy(page, node):
    tick_rows(page, node)
    press(page, "Copy 4 keys to prod/shop/")


SCENES = {  # the view, and what to do in it
    "settings": (TABLE, None),
    "settings-incomplete": ("keys?prefix=catalog/", None),
    "settings-edit": (TABLE, edit_settings),
    "settings-compare": (COMPARISON, tick_rows),
    "settings-copy": (COMPARISON, review_copy),
    "settings-conflict": (TABLE, meet_conflict),
}


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path)
    parser.add_argument("views", nargs="*", default=[*VIEWS, *SCENES])
    parser.add_argument("--only", choices=("empty", "full"), help="skip the other state")
    parser.add_argument("--wait", type=float, default=1.5, help="seconds to watch each view")
    parser.add_argument("--click", action="append", default=[], help="a selector to click first")
    parser.add_argument("--scale", type=float, default=1, help="device pixels per CSS pixel")
    parser.add_argument("--height", type=int, help="the window's height; the default fits the page")
    parser.add_argument("--warm-up", type=float, default=0, help="seconds of load before that")
    return parser.parse_args()


def capture(browser, node, state, arguments):
    for view in arguments.views:
        if view in SCENES and state == "empty":
            continue
        route, prepare = SCENES.get(view, (view, None))
        with closing(Tabs(browser)) as tabs:
            token = "" if view == "login" else None
            page = tabs.open(node, route, token=token, device_scale_factor=arguments.scale)
            if prepare:
                prepare(page, node)
            for selector in arguments.click if state == "full" else ():
                page.locator(selector).first.click(timeout=10_000)
            page.wait_for_timeout(1000 * (arguments.wait if state == "full" else 1.5))
            expect(page.locator(".loading, .keys-pending").first).not_to_be_in_viewport()
            for look, (theme, size) in LOOKS.items():
                page.emulate_media(color_scheme=theme)
                page.set_viewport_size(size)
                height = page.evaluate("document.documentElement.scrollHeight")
                page.set_viewport_size(size | {"height": arguments.height or height})
                name = re.sub(r"\W+", "-", f"{view}-{state}-{look}")
                path = arguments.directory / f"{name}.png"
                page.screenshot(path=path, animations="disabled")


def main():
    arguments = parse_arguments()
    with (
        tempfile.TemporaryDirectory() as directory,
        redirect_stdout(io.StringIO()),
    ):  # the nodes' logs
        os.environ |= {"XDG_CONFIG_HOME": directory}
        with cluster_with_tokens(Path(directory), 3) as cluster, running_browser() as browser:
            if arguments.only != "full":
                capture(browser, cluster.nodes[0], "empty", arguments)
            if arguments.only != "empty":
                with demo.in_use(cluster):
                    time.sleep(arguments.warm_up)
                    capture(browser, cluster.nodes[0], "full", arguments)
    print(*sorted(arguments.directory.glob("*.png")), sep="\n")


if __name__ == "__main__":
    main()
