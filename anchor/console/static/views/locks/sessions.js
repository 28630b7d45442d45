// The Sessions section: sessions and etcd leases, with the time that each has left.

import { card, notice } from "../../components/display.js";
import { emptyState } from "../../components/states.js";
import { table } from "../../components/table.js";
import { h } from "../../lib/dom.js";
import { formatCount, formatDuration } from "../../lib/format.js";
import { liveCountdown, pageLinks, timeLeft } from "./parts.js";
import { before, loadSessions } from "./requests.js";

const SESSIONS_PER_PAGE = 100;

/** Fill `root` until `signal` is aborted. Return a function to call when the URL has changed. */
export function showSessions(root, context, signal) {
  const { isSecure, permissions } = context.user;

  async function load(roundSignal) {
    const selected = context.params.get("session") ?? "";
    const query = { after: context.params.get("after"), limit: SESSIONS_PER_PAGE };
    let page = await loadSessions({ ...query, signal: roundSignal });
    if (page.next !== null && selected > page.next) {
      query.after = before(selected);
      page = await loadSessions({ ...query, signal: roundSignal });
    }
    return { ...page, selected, isFirst: !query.after };
  }

  function render({ sessions, next, selected, isFirst }) {
    const columns = [
      { label: "Session", grow: !isSecure, cell: (row) => h("span.mono", row.session) },
      isSecure && { label: "Owner", grow: true, cell: ownerOf },
      { label: "Keys", numeric: true, optional: isSecure, cell: (row) => formatCount(row.keys) },
      { label: "TTL", numeric: true, optional: true, cell: ttlOf },
      { label: "Time left", numeric: true, cell: (row) => timeLeft(row.deadline, row.ttl_seconds) },
    ];
    const hasEnded = selected && !sessions.some((row) => row.session === selected);
    return [
      hasEnded && h(".live-warning", { key: "ended" }, notice("info", "That session has ended.")),
      table({
        label: "Sessions",
        columns,
        rows: sessions,
        key: (row) => row.session,
        rowProps: (row) => ({ "aria-current": row.session === selected }),
        empty: noSessions(isFirst),
      }),
      pageLinks({ tab: "sessions" }, { isFirst, next }),
    ];
  }

  const body = h("div");
  const subtitle = permissions.admin ? "Including etcd leases" : "Yours, and unowned ones";
  root.append(card({ title: "Sessions", subtitle, class: "locks-card", flush: true }, body));
  return liveCountdown(body, { load, render, signal }).refresh;
}

function ttlOf({ ttl_seconds: seconds }) {
  return formatDuration(seconds);
}

function ownerOf({ owner }) {
  return owner ?? h("span.muted", "–");
}

function noSessions(isFirst) {
  if (!isFirst) return emptyState({ icon: "clock", title: "No more sessions" });
  const text =
    "Clients open a session or an etcd lease to hold locks, to register keys that disappear " +
    "with them, and to retry writes safely.";
  return emptyState({ icon: "clock", title: "No sessions", text });
}
