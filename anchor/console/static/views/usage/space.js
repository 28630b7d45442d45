// The Space section: GET /du as a treemap and tables. A scan is expensive, so it is not repeated.

import { button, input } from "../../components/controls.js";
import { card } from "../../components/display.js";
import { icon } from "../../components/icon.js";
import { emptyState, live } from "../../components/states.js";
import { table } from "../../components/table.js";
import { getJson } from "../../lib/api.js";
import { h, patch } from "../../lib/dom.js";
import { formatBytes, formatCount, formatTime, plural } from "../../lib/format.js";
import { bytesOf, parseSpelling, spell } from "../../lib/keys.js";
import { href } from "../../lib/links.js";
import { breadcrumbs, bytesIn, formatShare, keyLink, pathTo } from "./parts.js";
import { restrictedNotice, usageHref, wrapped } from "./parts.js";
import { storageCard } from "./storage.js";
import { treemap } from "./treemap.js";

const LIMIT = 200;
const FIRST_ROWS = 12;
const LARGEST_KEYS = 6;
const PREFIX_COLOURS = 5;
const TREEMAP_INSET_PIXELS = 18; // the card's border and padding

/** Fill `root` until `signal` is aborted. Returns the listener for changes of the URL. */
export function showSpace(root, context, signal) {
  const [toolbar, body] = [h(".row.usage-toolbar"), h(".stack.usage-body")];
  root.append(toolbar, body);
  const prefix = () => parseSpelling(context.params.get("prefix") ?? "");
  const separator = () => parseSpelling(context.params.get("separator") || "/");
  let showsAll = false;
  let focusAfterLoad = null; // the URL of the tile that should get the focus, or "" for the first

  const subject = () => JSON.stringify([prefix(), separator()]);
  const { refresh, redraw } = live(body, { load, render, subject, signal });
  const resizes = new ResizeObserver(redraw);
  resizes.observe(toolbar);
  signal.addEventListener("abort", () => resizes.disconnect());
  drawToolbar();

  async function load(roundSignal) {
    const query = { prefix: bytesOf(prefix()), separator: bytesOf(separator()), limit: LIMIT };
    body.ariaBusy = "true";
    try {
      const usage = await getJson("/du", { query, signal: roundSignal, timeoutMs: 0 });
      requestAnimationFrame(restoreFocus);
      return { ...usage, time: Date.now() };
    } finally {
      body.ariaBusy = null;
    }
  }

  function restoreFocus() {
    const tiles = [...body.querySelectorAll(".treemap-tile")];
    if (focusAfterLoad !== null && [document.body, ...tiles].includes(document.activeElement)) {
      const wanted = tiles.find((tile) => tile.getAttribute("href") === focusAfterLoad);
      (wanted ?? tiles[0] ?? toolbar.querySelector("[aria-current]")).focus();
    }
    focusAfterLoad = null;
  }

  function update() {
    if (body.contains(document.activeElement)) focusAfterLoad ??= "";
    showsAll = false;
    drawToolbar();
    refresh();
  }

  function goUp() {
    if (!prefix()) return;
    focusAfterLoad = usageHref(context.params, prefix());
    context.setParams({ prefix: spell(pathTo(prefix(), separator()).at(-2)) });
    update();
  }

  function drawToolbar() {
    const onchange = ({ currentTarget: { value } }) => {
      context.setParams({ separator: value === "/" ? "" : value });
      update();
    };
    const control = input({ class: "mono", value: spell(separator()), placeholder: "/", onchange });
    patch(
      toolbar,
      breadcrumbs(context.params, prefix(), separator()),
      h("label.usage-separator.muted", "Separator", control),
      button("Refresh", { icon: "refresh", onclick: () => refresh() }),
    );
  }

  function render(usage) {
    const note = usage.restricted && restrictedNotice();
    const storage = usage.storage && storageCard(usage.storage);
    if (!usage.keys) return [note, card({ key: "empty" }, noKeys(usage)), storage];
    const children = describeChildren(usage, context.params);
    const width = Math.max(1, toolbar.clientWidth - TREEMAP_INSET_PIXELS);
    const showAll = () => {
      showsAll = true;
      redraw();
      body.querySelectorAll(".usage-child")[FIRST_ROWS].focus();
    };
    return [
      note,
      card(
        { key: "map", flush: true, "aria-label": "Size by prefix", ...mapHeader(usage) },
        treemap({ ...usage, children, width, onUp: goUp }),
      ),
      h(
        ".columns.usage-columns",
        { key: "tables" },
        childrenCard(usage, showsAll ? children : children.slice(0, FIRST_ROWS), showAll),
        h(".stack", storage, largestKeysCard(usage)),
      ),
    ];
  }

  return update;
}

function mapHeader(usage) {
  const browse = href("keys", { prefix: spell(bytesIn(usage, "prefix")) });
  return {
    title: `${formatBytes(usage.bytes)} in ${plural(usage.keys, "key")}`,
    subtitle: `Revision ${usage.revision}, measured at ${formatTime(usage.time)}`,
    actions: h("a.small", { href: browse }, "Browse these keys"),
  };
}

function noKeys(usage) {
  const title = usage.prefix ? "No keys have this prefix" : "There are no keys yet";
  const text = "A treemap will show which prefixes take the space.";
  return emptyState({ icon: "usage", title: usage.restricted ? "No keys to show" : title, text });
}

function describeChildren(usage, params) {
  const parent = bytesIn(usage, "prefix");
  return usage.children.map((child, index) => {
    const isPrefix = "prefix" in child;
    const name = bytesIn(child, isPrefix ? "prefix" : "key");
    return {
      isPrefix,
      name: spell(name),
      shortName: spell(name.slice(parent.length) || name),
      href: isPrefix ? usageHref(params, name) : href("keys", { key: spell(name) }),
      colour: `var(--series-${isPrefix ? 1 + (index % PREFIX_COLOURS) : 6})`,
      keys: child.keys,
      bytes: child.bytes,
    };
  });
}

function childrenCard(usage, rows, showAll) {
  const link = ({ href: target, isPrefix, shortName, colour }) => {
    const mark = h("span", { style: { color: colour } }, icon(isPrefix ? "folder" : "file"));
    return h("a.usage-child.mono", { href: target }, mark, wrapped(shortName));
  };
  const columns = [
    { label: "Prefix or key", grow: true, cell: link },
    { label: "Keys", numeric: true, cell: (row) => formatCount(row.keys) },
    { label: "Size", numeric: true, cell: (row) => formatBytes(row.bytes) },
    { label: "Share", numeric: true, cell: (row) => formatShare(row.bytes, usage.bytes) },
  ];
  const more = usage.other.children + usage.children.length - rows.length;
  const moreBytes = rows.reduce((rest, row) => rest - row.bytes, usage.bytes);
  const footer = h(
    ".row.usage-footer",
    h("span.muted.spacer", `${formatCount(more)} more with ${formatBytes(moreBytes)}`),
    rows.length < usage.children.length && button("Show more", { small: true, onclick: showAll }),
  );
  return card(
    { title: "Contents", subtitle: "Largest first", flush: true },
    table({ label: "Contents", columns, rows, key: (row) => row.href }),
    more > 0 && footer,
  );
}

function largestKeysCard(usage) {
  const columns = [
    { label: "Key", grow: true, cell: keyLink },
    { label: "Size", numeric: true, cell: (row) => formatBytes(row.bytes) },
  ];
  const rows = usage.largest_keys.slice(0, LARGEST_KEYS);
  const title = "Largest keys";
  return card({ title, flush: true }, table({ label: title, columns, rows }));
}
