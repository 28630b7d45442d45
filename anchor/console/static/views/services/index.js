// The Services view: the registered instances, and why others have left.

import { button, input, searchInput } from "../../components/controls.js";
import { badge, card, command, notice, timestamp } from "../../components/display.js";
import { emptyState, live } from "../../components/states.js";
import { table } from "../../components/table.js";
import { printable } from "../../lib/bytes.js";
import { h } from "../../lib/dom.js";
import { formatCount, formatDuration } from "../../lib/format.js";
import { bytesOf, parseSpelling, shellWord, spell } from "../../lib/keys.js";
import { href } from "../../lib/links.js";
import { readServices } from "./requests.js";

const PREFIX = "services/";
const RELOAD_MS = 1000;
const [MAX_INSTANCES, MAX_REMOVALS] = [200, 50]; // that are shown; the filter finds the others
const SERVICE = { label: "Service", cell: ({ service }) => h("strong", service) };
const INSTANCE_COLUMNS = [
  SERVICE,
  { label: "Address", cell: ({ address }) => h("span.mono", address) },
  { label: "Metadata", grow: true,
    cell: ({ meta }) => h(".row", meta.map((pair) => badge(printable(pair)))) },
  { label: "Age", numeric: true, cell: ({ since }) => formatDuration((Date.now() - since) / 1000) },
];
const REMOVAL_COLUMNS = [
  SERVICE,
  { label: "Instance",
    cell: ({ name, id }) => h("a.mono", { href: href("history", { key: name }) }, id) },
  { label: "Reason", grow: true, cell: reasonOf },
  { label: "Time", numeric: true, cell: ({ time }) => timestamp(time) },
];

/** Show the services below the URL's prefix in `root`. */
export function mount(root, context) {
  const parameter = (name) => context.params.get(name) ?? "";
  let known = null;

  async function load(signal) {
    const prefix = parseSpelling(parameter("prefix") || PREFIX).replace(/\/?$/, "/");
    return (known = await readServices(prefix, known, signal));
  }

  function change(params) {
    context.setParams(params, { replace: true });
    if ("prefix" in params) region.refresh();
    else region.redraw();
  }

  function render({ prefix, instances, removals }) {
    const [service, text] = [parameter("service"), parameter("filter").toLowerCase().trim()];
    const matches = (row) => (!service || row.service === service) && contains(row, text);
    const caveat = `You may not read all of “${spell(prefix)}”, so instances may be missing.`;
    const choices = serviceButtons(instances, service, (name) => change({ service: name }));
    const isPartial = !context.user.mayReadPrefix(bytesOf(prefix));
    return [
      isPartial && h("div", { key: "caveat" }, notice("info", caveat)),
      instances.length
        ? instancesCard(instances.filter(matches), choices)
        : card({ key: "none" }, noInstances(prefix)),
      removals.length > 0 && removalsCard(removals.filter(matches), prefix),
    ];
  }

  const bound = (name) => ({ name, oninput: ({ target }) => change({ [name]: target.value }) });
  const prefix = h("label.row", h("span.muted", "Prefix"),
    input({ ...bound("prefix"), placeholder: PREFIX }));
  const body = h(".services.stack");
  context.actions.replaceChildren(searchInput("Filter instances", bound("filter")), prefix);
  root.append(body);
  const region = live(body, { load, render, intervalMs: RELOAD_MS, signal: context.signal });
  const fillInputs = () => {
    for (const each of context.actions.querySelectorAll("input")) each.value = parameter(each.name);
  };
  fillInputs();
  context.onParams(() => {
    fillInputs();
    region.refresh();
  });
}

/** A removal has only an ID, which is the address with hyphens. */
function contains({ service, id, address, meta = [], message }, text) {
  const isInId = id.includes(text.replace(/[.:]/g, "-"));
  return isInId || [service, id, address, ...meta, message].join("\n").toLowerCase().includes(text);
}

function serviceButtons(instances, selected, onSelect) {
  const counts = new Map([["", instances.length]]);
  for (const { service } of instances) counts.set(service, (counts.get(service) ?? 0) + 1);
  if (!counts.has(selected)) counts.set(selected, 0);
  const buttons = [...counts].map(([name, count]) => {
    const props = { key: name, small: true, "aria-pressed": name === selected };
    const title = h("span.truncate", printable(name) || "All");
    const label = [title, " ", h("span.muted", formatCount(count))];
    return button(label, { ...props, onclick: () => onSelect(name) });
  });
  return h(".row.services-choices", { role: "group", "aria-label": "Services" }, buttons);
}

function instancesCard(instances, choices) {
  const rows = instances.slice(0, MAX_INSTANCES);
  const rest = `The first ${rows.length} of ${formatCount(instances.length)}; filter to see more`;
  const subtitle = rows.length < instances.length && rest;
  const empty = emptyState({ icon: "search", title: "No matching instances" });
  const key = ({ service, id }) => `${service}/${id}`;
  const list = table({ label: "Instances", columns: INSTANCE_COLUMNS, rows, key, empty });
  return card({ key: "instances", title: "Instances", subtitle, flush: true }, choices, list);
}

function removalsCard(removals, prefix) {
  const rows = removals.slice(0, MAX_REMOVALS);
  const actions = h("a.small", { href: href("history", { prefix: spell(prefix) }) }, "History");
  const empty = emptyState({ icon: "search", title: "No matching removals" });
  const key = ({ revision, name }) => `${revision} ${name}`;
  const list = table({ label: "Removals", columns: REMOVAL_COLUMNS, rows, key, empty });
  return card({ key: "removals", title: "Recent removals", actions, flush: true }, list);
}

function reasonOf({ hasExpired, message }) {
  if (hasExpired) return [badge("expired", "warn"), " It was not renewed in time."];
  return message ? printable(message) : h("span.muted", "Deleted without a message");
}

function noInstances(prefix) {
  const text = `To register an instance below “${spell(prefix)}”, run:`;
  const flag = prefix === PREFIX ? "" : ` --prefix=${shellWord(prefix)}`;
  const example = command(`anchor.pyz register web 10.0.0.7:8080 --meta zone=a${flag}`);
  return emptyState({ icon: "service", title: "No instances", text }, example);
}
