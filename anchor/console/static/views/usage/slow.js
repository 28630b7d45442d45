// The Slow requests section: GET /slow, with a bar of each request's stages.

import { badge, card, timestamp } from "../../components/display.js";
import { emptyState, live } from "../../components/states.js";
import { table } from "../../components/table.js";
import { getJson } from "../../lib/api.js";
import { h } from "../../lib/dom.js";
import { formatMs } from "../../lib/format.js";
import { clientName, keyLink, missingNotice, stackedBar, swatch } from "./parts.js";

const INTERVAL_MS = 3000;
const LIMIT = 50;
const STAGES = ["queueing", "replication", "disk", "apply", "sending"];
const MIN_NAMED_SHARE = 0.1; // shorter stages appear only in the bar

/** Fill `root` until `signal` is aborted. */
export function showSlow(root, { user }, signal) {
  if (!user.seesState) {
    const text = "Slow requests are shown to users with the permission to see the state.";
    root.append(card({}, emptyState({ icon: "lock", title: "Permission needed", text })));
    return;
  }
  const body = h(".stack");
  root.append(body);
  const load = (roundSignal) => getJson("/slow", { query: { limit: LIMIT }, signal: roundSignal });
  live(body, { load, render, intervalMs: INTERVAL_MS, signal });
}

function render({ requests, members, missing }) {
  const thresholds = [...new Set(members.map((member) => member.threshold_ms))].filter(Boolean);
  const limit = thresholds.map(formatMs).join(" or ");
  const columns = [
    { label: "Time", optional: true, cell: (row) => timestamp(row.time) },
    { label: "Request", grow: true, cell: describe },
    { label: "Client", optional: true, cell: clientName },
    { label: "Member", optional: true, cell: (row) => row.member },
    { label: "Total", numeric: true, cell: (row) => h("strong", formatMs(row.total_ms)) },
    { label: "Stages", cell: stages },
  ];
  const legend = STAGES.map((name) => h("span.usage-legend", swatch(colourOf(name)), name));
  const key = (row) => `${row.member} ${row.time} ${row.total_ms}`;
  const title = "Slow requests";
  return [
    missingNotice(missing),
    card(
      {
        key: "requests",
        title,
        subtitle: limit && `Over ${limit}, newest first`,
        actions: requests.length > 0 && legend,
        flush: true,
      },
      table({ label: title, columns, rows: requests, key, empty: noRequests(limit) }),
    ),
  ];
}

function noRequests(limit) {
  if (!limit) {
    const text = "Start the nodes with a --slow-threshold above 0 to record them.";
    return emptyState({ icon: "clock", title: "Slow requests are not recorded", text });
  }
  const text = `Requests over ${limit} appear here with their stages.`;
  return emptyState({ icon: "pass", title: "No slow requests", text });
}

function describe(row) {
  return [
    h("div", row.operation, " ", row.failed && badge(row.status, "bad")),
    ("key" in row || "prefix" in row) && keyLink(row),
    "range_end" in row && h("span.muted", " and following keys"),
    h(".usage-origin.muted.small", timestamp(row.time), ` on ${row.member}`),
  ];
}

function stages({ stages_ms: times, total_ms: total }) {
  const parts = STAGES.map((name) => {
    return { value: times[name], colour: colourOf(name), text: `${name} ${formatMs(times[name])}` };
  });
  const named = parts.filter(({ value }) => value >= MIN_NAMED_SHARE * total);
  const caption = { "aria-hidden": true }; // the bar's label names every stage
  return h(
    ".usage-stages",
    stackedBar(parts),
    h(".muted.small", caption, named.map(({ text }) => h("span", text))),
  );
}

function colourOf(stage) {
  return `var(--series-${1 + STAGES.indexOf(stage)})`;
}
