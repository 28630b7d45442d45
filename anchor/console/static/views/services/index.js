// The Services view: the services, the states of their instances, and why others have left.

import { input, searchInput } from "../../components/controls.js";
import { badge, card, command, notice, timestamp } from "../../components/display.js";
import { emptyState, live } from "../../components/states.js";
import { table } from "../../components/table.js";
import { printable } from "../../lib/bytes.js";
import { h } from "../../lib/dom.js";
import { formatCount, formatDuration } from "../../lib/format.js";
import { bytesOf, parseSpelling, shellWord, spell } from "../../lib/keys.js";
import { href } from "../../lib/links.js";
import { servicesCard, TONES } from "./overview.js";
import { readServices, STATES_PREFIX } from "./requests.js";

const PREFIX = "services/";
const RELOAD_MS = 1000;
const [MAX_INSTANCES, MAX_REMOVALS] = [200, 50]; // that are shown; the filter finds the others
const SERVICE = { label: "Service", cell: ({ service }) => h("strong", service) };
const INSTANCE_COLUMNS = [
  SERVICE,
  { label: "Address", cell: ({ address }) => h("span.mono", address) },
  { label: "State", cell: ({ state }) => badge(state, TONES[state]) },
  { label: "Details", grow: true, cell: detailsOf },
  { label: "Since", numeric: true, cell: ({ since }) => (since ? timestamp(since, ago) : "–") },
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
    const hidden = [prefix, STATES_PREFIX + prefix].find((each) => {
      return !context.user.mayReadPrefix(bytesOf(each));
    });
    const linkTo = (service) => href("services", { prefix: parameter("prefix") || null, service });
    const matching = instances.filter(matches);
    return [
      hidden && h("div", { key: "caveat" }, notice("info", caveat(hidden))),
      service && h("div", { key: "back" }, h("a", { href: linkTo(null) }, "← All services")),
      instances.length
        ? [servicesCard(instances, matching, linkTo), instancesCard(matching)]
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
function contains({ service, id, address, meta = [], state, output, message }, text) {
  const isInId = id.includes(text.replace(/[.:]/g, "-"));
  const fields = [service, id, address, ...meta, state, output, message];
  return isInId || fields.join("\n").toLowerCase().includes(text);
}

function caveat(prefix) {
  const missing = prefix.startsWith(STATES_PREFIX) ? "instances that are down" : "instances";
  return `You may not read all of “${spell(prefix)}”, so ${missing} may be missing.`;
}

function ago(time) {
  return `${formatDuration(Math.max(0, Date.now() - Date.parse(time)) / 1000)} ago`;
}

function detailsOf({ state, output, meta }) {
  return h(".row",
    state === "lost" && !output && h("span.muted", "It no longer reports to the cluster."),
    output && h("span.mono", printable(output)),
    meta.map((pair) => badge(printable(pair))));
}

function instancesCard(instances) {
  const rows = instances.slice(0, MAX_INSTANCES);
  const rest = `The first ${rows.length} of ${formatCount(instances.length)}; filter to see more`;
  const subtitle = rows.length < instances.length && rest;
  const empty = emptyState({ icon: "search", title: "No matching instances" });
  const key = ({ service, id }) => `${service}/${id}`;
  const list = table({ label: "Instances", columns: INSTANCE_COLUMNS, rows, key, empty });
  return card({ key: "instances", title: "Instances", subtitle, flush: true }, list);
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
