// What the lists of locks and of sessions have in common: countdowns and pages.

import { meter } from "../../components/display.js";
import { live } from "../../components/states.js";
import { h } from "../../lib/dom.js";
import { formatDuration } from "../../lib/format.js";
import { href } from "../../lib/links.js";
import { poll } from "../../lib/schedule.js";

const RELOAD_MS = 2000; // a renewal changes no key, so a watch would not report it
const REDRAW_MS = 500;
const LOW_SHARE = 0.25; // clients renew after a third of the TTL, so this one is late

/** Like `live`, for data that is reloaded periodically and redrawn in between. */
export function liveCountdown(container, { load, render, signal }) {
  const region = live(container, { load, render, intervalMs: RELOAD_MS, signal });
  poll(region.redraw, { intervalMs: REDRAW_MS, signal });
  return region;
}

/** Return when something expires that has these seconds left now, on the page's own clock. */
export function deadlineAfter(seconds) {
  return performance.now() + 1000 * seconds;
}

/** Return the time until a deadline, with a bar if the TTL is known. */
export function timeLeft(deadline, ttlSeconds) {
  const seconds = (deadline - performance.now()) / 1000;
  const share = seconds / ttlSeconds;
  return h(
    ".locks-time",
    ttlSeconds > 0 && meter(share, share < LOW_SHARE ? "warn" : "info"),
    h("span", { role: "timer" }, seconds > 0 ? formatDuration(Math.ceil(seconds)) : "expiring"),
  );
}

/** Return links to the first and the next page, or nothing if there is only one page. */
export function pageLinks(params, { isFirst, next }) {
  const link = (text, after) => {
    return h("a.button.small", { key: text, href: href("locks", { ...params, after }) }, text);
  };
  return (!isFirst || next) && h(
    "nav.locks-pages",
    { "aria-label": "Pages" },
    !isFirst && link("First page", ""),
    next && link("Next page", next),
  );
}
