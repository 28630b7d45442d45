// The table of services, each with the number of its instances in each state.

import { badge, card, toneIcon } from "../../components/display.js";
import { emptyState } from "../../components/states.js";
import { table } from "../../components/table.js";
import { h } from "../../lib/dom.js";
import { formatCount, plural } from "../../lib/format.js";

const MAX_SERVICES = 200; // that are shown; the filter finds the others
const SEVERITIES = ["bad", "warn", "info", "good"];
const VERDICT_TONES = { down: "bad", degraded: "warn", healthy: "good" };

/** The tone of each state, problems first. */
export const TONES = {
  failing: "bad", lost: "warn", starting: "info", maintenance: "info", healthy: "good",
  replaced: "neutral",
};
export const STATES = Object.keys(TONES);

/** Return the services that have one of the `matching` instances. The counts include all. */
export function servicesCard(instances, matching, linkTo) {
  const names = new Set(matching.map(({ service }) => service));
  const services = summarize(instances).filter(({ name }) => names.has(name));
  const link = ({ name }) => h("a", { href: linkTo(name) }, h("strong", name));
  const columns = [
    { label: "Service", cell: (each) => h(".services-name", toneIcon(toneOf(each)), link(each)) },
    { label: "Health", optional: true, cell: bar },
    { label: "States", grow: true, cell: (each) => h(".row", presentStates(each).map((state) => {
      return badge(`${formatCount(each[state])} ${state}`, TONES[state]);
    })) },
    { label: "Total", numeric: true, cell: ({ total }) => plural(total, "instance") },
  ];
  const rows = services.slice(0, MAX_SERVICES);
  const down = services.filter((each) => ["bad", "warn"].includes(toneOf(each))).length;
  const rest = rows.length < services.length ? "; filter to see more" : "";
  const problems = `${formatCount(down)} of ${formatCount(services.length)} with problems${rest}`;
  const subtitle = services.every(({ verdict }) => verdict) && problems; // 0.12.0 sends none
  const empty = emptyState({ icon: "search", title: "No matching services" });
  const list = table({ label: "Services", columns, rows, key: ({ name }) => name, empty });
  return card({ key: "services", title: "Overview", subtitle, flush: true }, list);
}

function summarize(instances) {
  const services = new Map();
  for (const { service: name, state, verdict } of instances) {
    const counts = services.get(name) ?? { name, verdict, total: 0 };
    counts[state] = (counts[state] ?? 0) + 1;
    counts.total++;
    services.set(name, counts);
  }
  const rank = (counts) => SEVERITIES.indexOf(toneOf(counts));
  return [...services.values()].sort((a, b) => rank(a) - rank(b) || a.name.localeCompare(b.name));
}

function toneOf({ verdict }) {
  return VERDICT_TONES[verdict] ?? "info";
}

function presentStates(counts) {
  return STATES.filter((state) => counts[state]);
}

function bar(counts) {
  const parts = presentStates(counts).map((state) => {
    const style = { width: `${(100 * counts[state]) / counts.total}%` };
    return h("span", { class: `tone-${TONES[state]}`, style });
  });
  return h(".services-bar", { "aria-hidden": true }, parts);
}
