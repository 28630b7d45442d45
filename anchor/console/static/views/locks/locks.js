// The Locks section: each lock, semaphore and election with its holders and its queue.

import { button, searchInput } from "../../components/controls.js";
import { badge, card, command, timestamp } from "../../components/display.js";
import { icon } from "../../components/icon.js";
import { emptyState } from "../../components/states.js";
import { h } from "../../lib/dom.js";
import { formatCount, formatDuration, plural } from "../../lib/format.js";
import { bytesOf, parseSpelling, spell } from "../../lib/keys.js";
import { href } from "../../lib/links.js";
import { findHoldTimes } from "./held.js";
import { liveCountdown, pageLinks, timeLeft } from "./parts.js";
import { askToRemove } from "./removal.js";
import { describeSessions, loadLocks } from "./requests.js";

const FEW_ENTRIES = 5; // of the holders, and of the waiters, unless the lock is expanded
const MAX_ENTRIES = 200;
const MAX_CLIENT_CHARACTERS = 120;
const COLUMNS = [
  ["State", ""],
  ["Client", "grow"],
  ["Session", "optional"],
  ["Fencing token", "optional numeric"],
  ["Time left", "numeric"],
];

/** Fill `root` until `signal` is aborted. Return a function to call when the URL has changed. */
export function showLocks(root, context, signal) {
  const parameter = (name) => context.params.get(name) ?? "";
  let sessions = new Map();
  let holdTimes = new Map();

  async function load(roundSignal) {
    const [prefix, after] = [parameter("prefix"), parameter("after")];
    const query = { prefix: parseSpelling(prefix), after: parseSpelling(after) };
    const page = await loadLocks({ ...query, signal: roundSignal });
    const entries = page.locks.flatMap((lock) => shownEntries(lock, MAX_ENTRIES));
    sessions = await describeSessions(entries.map((each) => each.session), sessions, roundSignal);
    holdTimes = await findHoldTimes(page.locks, holdTimes, roundSignal);
    for (const lock of page.locks) lock.heldSince = holdTimes.get(lock.holders[0].key)?.time;
    return { ...page, prefix, after };
  }

  function render({ locks, next, prefix, after }) {
    const links = pageLinks({ prefix }, { isFirst: !after, next: next && spell(next) });
    const state = { user: context.user, sessions, expanded: parameter("lock"), expand, remove };
    return [locks.length ? lockTable(locks, state) : noLocks(prefix, after, state), links];
  }

  function expand(name) {
    context.setParams({ lock: name }, { replace: true });
    region.redraw();
  }

  async function remove(lock, entry) {
    if (await askToRemove(lock, entry, clientOf(entry))) region.refresh();
  }

  function oninput() {
    context.setParams({ prefix: filter.value, after: "" }, { replace: true });
    region.refresh();
  }

  const search = searchInput("Filter by prefix", { value: parameter("prefix"), oninput });
  const filter = search.querySelector("input");
  const body = h("div");
  const heading = { title: "Locks", subtitle: "Including semaphores and elections" };
  root.append(card({ ...heading, class: "locks-card", actions: search, flush: true }, body));
  const region = liveCountdown(body, { load, render, signal });
  return () => {
    filter.value = parameter("prefix");
    region.refresh();
  };
}

function shownEntries({ holders, waiting }, count) {
  return [...holders.slice(0, count), ...waiting.slice(0, count)];
}

function noLocks(prefix, after, { user }) {
  if (after) return emptyState({ icon: "lock", title: "No more locks" });
  if (prefix) {
    const text = `No lock that you may see starts with “${prefix}”.`;
    return emptyState({ icon: "search", title: "No matching locks", text });
  }
  if (!user.mayReadPrefix("")) {
    const text = "You may not read all keys, so locks may be missing.";
    return emptyState({ icon: "lock", title: "No locks that you may see", text });
  }
  const text = "Locks appear here with their queues. To try one, run:";
  const example = command("anchor.pyz lock jobs/nightly -- sleep 60");
  return emptyState({ icon: "lock", title: "No locks are held", text }, example);
}

function lockTable(locks, state) {
  const head = COLUMNS.map(([label, name]) => h("th", { scope: "col", class: name }, label));
  const actions = h("th", { scope: "col" }, h("span.visually-hidden", "Actions"));
  const parts = [h("thead", h("tr", head, actions)), locks.map((lock) => lockRows(lock, state))];
  return h(".table-scroll", h("table.table.locks-table", { "aria-label": "Locks" }, parts));
}

function lockRows(lock, state) {
  const name = spell(lock.name);
  const isExpanded = name === state.expanded;
  const entries = shownEntries(lock, isExpanded ? MAX_ENTRIES : FEW_ENTRIES);
  const hidden = lock.holders.length + lock.waiting.length - entries.length;
  const wide = { colspan: COLUMNS.length + 1 };
  const summary = [
    h("a.mono", { href: href("keys", { prefix: `${name}/` }) }, name),
    lock.limit > 1 && badge(`${lock.holders.length} of ${plural(lock.limit, "slot")}`, "info"),
    lock.heldSince && h("span.muted.small", "held for ", timestamp(lock.heldSince, ageOf)),
    lock.waiting.length > 0 && h("span.muted.small", `${formatCount(lock.waiting.length)} waiting`),
  ];
  const heading = h("th", { scope: "rowgroup", ...wide }, h(".row", summary));
  const toggle = button(isExpanded ? "Show fewer" : "Show more", {
    small: true,
    "aria-expanded": isExpanded,
    onclick: () => state.expand(isExpanded ? "" : name),
  });
  const rest = hidden > 0 && h("span.muted.small", `${formatCount(hidden)} not shown`);
  return h(
    "tbody",
    { key: lock.name, "aria-label": name },
    h("tr.locks-name", { key: "name" }, heading),
    entries.map((entry) => entryRow(lock, entry, state)),
    (hidden > 0 || isExpanded) && h("tr", { key: "rest" }, h("td", wide, h(".row", toggle, rest))),
  );
}

function ageOf(time) {
  return formatDuration((Date.now() - Date.parse(time)) / 1000);
}

function entryRow(lock, entry, { user, sessions, remove }) {
  const session = sessions.get(entry.session);
  const client = clientOf(entry);
  const sessionUrl = href("locks", { tab: "sessions", session: entry.session });
  const cells = [
    entry.position ? badge(`Waiting ${entry.position}`) : badge("Holder", "good"),
    [
      h("a.locks-client", { href: href("keys", { key: spell(entry.key) }) }, client),
      session?.owner && h("span.muted", ` as ${session.owner}`),
    ],
    session ? h("a.mono", { href: sessionUrl }, entry.session) : h("span.mono", entry.session),
    String(entry.token),
    timeLeft(entry.deadline, session?.ttl_seconds),
  ];
  const label = entry.position ? `Remove ${client} from the queue` : `Break the lock of ${client}`;
  const action = user.mayWrite(bytesOf(entry.key)) && h(
    "button.button.ghost.small",
    { type: "button", "aria-label": label, onclick: () => remove(lock, entry) },
    icon("close"),
    h("span.optional", entry.position ? "Remove" : "Break"),
  );
  return h(
    "tr",
    { key: entry.token },
    cells.map((cell, index) => h("td", { class: COLUMNS[index][1] }, cell)),
    h("td.locks-action", action),
  );
}

/** Name a client by its key's value. etcd's locks have none, and a long one is not listed. */
function clientOf({ value, session }) {
  const text = [...spell(value ?? "")];
  if (!text.length) return `session ${session.replace(/^0+/, "")}`;
  const isLong = text.length > MAX_CLIENT_CHARACTERS;
  return text.slice(0, MAX_CLIENT_CHARACTERS).join("") + (isLong ? "…" : "");
}
