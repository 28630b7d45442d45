// The Load section: the busiest keys, prefixes and clients, and the slowest watchers (GET /top).

import { segmented } from "../../components/controls.js";
import { badge, card, meter, stat } from "../../components/display.js";
import { live } from "../../components/states.js";
import { table } from "../../components/table.js";
import { getJson } from "../../lib/api.js";
import { h, patch } from "../../lib/dom.js";
import { formatBytes, formatCompact, formatCount, formatDuration } from "../../lib/format.js";
import { bytesOf, parseSpelling, spell } from "../../lib/keys.js";
import { breadcrumbs, bytesIn, clientName, keyLink, missingNotice } from "./parts.js";
import { restrictedNotice, usageHref, wrapped } from "./parts.js";

const INTERVAL_MS = 2000;
const ORDERS = { requests: "By requests", bytes: "By bytes" };

/** Fill `root` until `signal` is aborted. Returns the listener for changes of the URL. */
export function showLoad(root, context, signal) {
  const [toolbar, body] = [h(".row.usage-toolbar"), h(".stack")];
  root.append(toolbar, body);
  const prefix = () => parseSpelling(context.params.get("prefix") ?? "");
  const order = () => (context.params.get("by") === "bytes" ? "bytes" : "requests");
  const { refresh, redraw } = live(body, {
    load: (roundSignal) => {
      return getJson("/top", { query: { prefix: bytesOf(prefix()) }, signal: roundSignal });
    },
    render: (top) => sections(top, order(), context.params),
    subject: prefix,
    intervalMs: INTERVAL_MS,
    signal,
  });
  const setOrder = (by) => {
    context.setParams({ by: by === "bytes" ? by : "" }, { replace: true });
    drawToolbar();
    redraw();
  };
  function drawToolbar() {
    const path = breadcrumbs(context.params, prefix(), "/");
    patch(toolbar, path, segmented("Order", ORDERS, order(), setOrder));
  }
  drawToolbar();
  return () => {
    drawToolbar();
    if (body.contains(document.activeElement)) toolbar.querySelector("[aria-current]").focus();
    refresh();
  };
}

function sections(top, order, params) {
  const prefixLink = (row) => {
    const prefix = bytesIn(row, "prefix");
    return h("a.mono", { href: usageHref(params, prefix) }, wrapped(spell(prefix)));
  };
  const client = (row) => [clientName(row), " ", badge(row.api)];
  const ranked = (title, label, lists, cell) => {
    const scope = lists === top.clients && params.get("prefix") ? ", all keys" : "";
    return lists && ranking({ title, label, scope, cell, order, top, rows: lists[`by_${order}`] });
  };
  return [
    missingNotice(top.missing),
    top.restricted && restrictedNotice(),
    top.total && totals(top, params),
    h(
      ".columns.usage-rankings",
      { key: "rankings" },
      ranked("Keys", "Key", top.keys, keyLink),
      ranked("Prefixes", "Prefix", top.prefixes, prefixLink),
      ranked("Clients", "Client", top.clients, client),
      watchers(top.watchers),
    ),
  ];
}

function totals({ total, seconds, exact, members }, params) {
  const mark = exact ? "" : "~";
  const rate = (count) => `${mark}${formatCompact(count / seconds)}/s`;
  const byteRate = (bytes) => `${mark}${formatBytes(bytes / seconds)}/s`;
  const period = `Last ${formatDuration(seconds)} on ${members.join(", ")}`;
  const subtitle = exact ? period : `${period}; ~ marks an estimate from a sample`;
  const title = params.get("prefix") ? "Total throughput of all keys" : "Total throughput";
  return card(
    { key: "totals", title, subtitle },
    h(
      ".stats",
      stat("Reads", rate(total.reads)),
      stat("Writes", rate(total.writes)),
      stat("Data read", byteRate(total.read_bytes)),
      stat("Data written", byteRate(total.written_bytes)),
    ),
  );
}

function ranking({ title, label, scope, cell, order, top, rows }) {
  const figure = (format, field) => (row) => {
    return row[field] ? `${top.exact ? "" : "~"}${format(row[field])}` : h("span.muted", "–");
  };
  const columns = [
    { label, grow: true, cell },
    { label: "Share", hideLabel: true, optional: true, cell: (row) => meter(share(row)) },
    { label: "Reads", numeric: true, cell: figure(formatCount, "reads") },
    { label: "Writes", numeric: true, cell: figure(formatCount, "writes") },
    { label: "Bytes", numeric: true, cell: figure(formatBytes, "bytes") },
  ];
  const share = (row) => row[order] / rows[0][order];
  const period = `last ${formatDuration(top.seconds)}`;
  // A sample cannot tell rare names apart, so the route lists none of them.
  const finding = top.exact ? "had requests" : "stood out";
  const empty = h("p.usage-none", `No ${label.toLowerCase()} ${finding} in the ${period}.`);
  return card(
    { title, subtitle: `By ${order}, ${period}${scope}`, flush: true },
    table({ label: `Busiest ${title.toLowerCase()}`, columns, rows, key: identity, empty }),
  );
}

function identity(row) {
  return JSON.stringify([row.key, row.is_prefix, row.prefix, row.client, row.user, row.api]);
}

function watchers(rows) {
  const columns = [
    { label: "Watching", grow: true, cell: keyLink },
    rows.some((row) => row.client) && { label: "Client", optional: true, cell: clientName },
    { label: "Member", optional: true, cell: (row) => row.member },
    { label: "Revisions", numeric: true, cell: (row) => formatCount(row.behind_revisions) },
    { label: "Behind", numeric: true, cell: (row) => formatDuration(row.behind_seconds) },
  ];
  const [title, empty] = ["Slowest watchers", h("p.usage-none", "No watcher is behind.")];
  return card({ title, flush: true }, table({ label: title, columns, rows, key: identity, empty }));
}
