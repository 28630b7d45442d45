// The Rollouts view: each host of each rollout, in the state that the node has decided.

import { searchInput } from "../../components/controls.js";
import { badge, card, command, notice } from "../../components/display.js";
import { emptyState, live } from "../../components/states.js";
import { table } from "../../components/table.js";
import { getJson } from "../../lib/api.js";
import { printable } from "../../lib/bytes.js";
import { h } from "../../lib/dom.js";
import { formatCount, plural, sentence } from "../../lib/format.js";
import { bytesOf, endpointsFlag, parseSpelling, shellWord, spell } from "../../lib/keys.js";
import { restingSearch } from "../../lib/search.js";
import { failureParts } from "./failure.js";
import { findRollouts, readRollout } from "./requests.js";

const RELOAD_MS = 1000;
const MAX_ROLLOUTS = 20;
const MAX_PAUSES = 5;
const USUAL_PREFIX = "rollouts/";
const TONES = new Map(Object.entries({
  current: "good", applying: "info", held: "warn", unhealthy: "warn", failed: "bad", broken: "bad",
}));
const COLUMNS = [
  { label: "Host", cell: ({ host }) => h("span.mono", printable(host)) },
  { label: "Revision", numeric: true, cell: ({ revision }) => String(revision || "–") },
  { label: "State", cell: ({ state }) => badge(printable(state), TONES.get(state)) },
  { label: "Last error", grow: true, cell: ({ error }) => printable(error) },
];

/** Show the rollouts whose names start with the URL's prefix in `root`. */
export function mount(root, context) {
  const parameter = () => context.params.get("prefix") ?? "";
  const find = restingSearch(findRollouts);
  let known = null;

  async function load(signal) {
    const prefix = parameter();
    const search = await find(prefix, signal);
    const names = search.names.slice(0, MAX_ROLLOUTS);
    const { revision } = await getJson("/revision", { signal });
    const inputs = JSON.stringify([revision, names]);
    if (known?.inputs !== inputs) {
      const found = await Promise.all(names.toSorted().map((name) => readRollout(name, signal)));
      known = { inputs, rollouts: found.flat().sort(failedFirst) };
    }
    const wanted = prefix || USUAL_PREFIX;
    return {
      rollouts: known.rollouts,
      isComplete: search.isComplete && search.names.length <= MAX_ROLLOUTS,
      hidden: !context.user.mayReadPrefix(bytesOf(parseSpelling(wanted))) && wanted,
      prefix,
    };
  }

  function oninput() {
    context.setParams({ prefix: filter.value }, { replace: true });
    region.refresh();
  }

  const control = searchInput("Filter by prefix", { value: parameter(), oninput });
  const filter = control.querySelector("input");
  const body = h(".rollouts");
  context.actions.replaceChildren(control);
  root.append(body);
  const region = live(body, { load, render, intervalMs: RELOAD_MS, signal: context.signal });
  context.onParams(() => {
    filter.value = parameter();
    region.refresh();
  });
}

function failedFirst(first, second) {
  return (second.state === "failed") - (first.state === "failed");
}

function render({ rollouts, isComplete, hidden, prefix }) {
  const hint = "There may be more rollouts. Type the start of a name to find them.";
  const caveat = `You may not read all of “${hidden}”, so rollouts may be missing.`;
  const cards = rollouts.map((each) => (each.isTooLarge ? largeCard : rolloutCard)(each));
  return [
    hidden && h("div", { key: "caveat" }, notice("info", caveat)),
    !isComplete && h("div", { key: "hint" }, notice("info", hint)),
    cards.length ? cards : card({ key: "none" }, noRollouts(prefix, hidden)),
  ];
}

function noRollouts(prefix, hidden) {
  if (prefix) {
    const text = `No rollout that you may see starts with “${prefix}”.`;
    return emptyState({ icon: "search", title: "No matching rollouts", text });
  }
  if (hidden) return emptyState({ icon: "lock", title: "No rollouts that you may see" });
  const text = "The hosts of a rollout apply each change in turn. To try one, run:";
  const example = command("anchor.pyz sync app/ --to app.json --rollout rollouts/app -- sleep 5");
  return emptyState({ icon: "rollout", title: "No rollouts", text }, example);
}

function rolloutCard(rollout) {
  const { state, hosts, pauses, verified } = rollout;
  const name = spell(rollout.name);
  const actions = badge(state, TONES.get(state));
  const current = hosts.filter((host) => host.state === "current").length;
  const subtitle = `${formatCount(current)} of ${plural(hosts.length, "host")} current`;
  const caveat = "These states may be out of date, because the hosts' keys could not be compared " +
    "with them. You may not read those keys, or there are too many.";
  const notes = [
    ...pauses.slice(0, MAX_PAUSES).map((reason) => h("p", sentence(printable(reason)))),
    ...failureParts(rollout),
    !verified && h("p.muted", caveat),
  ].filter(Boolean);
  const empty = h("p.rollouts-notes.muted", "No host is running.");
  const key = ({ host }) => host;
  return card(
    { key: `/${name}`, title: name, subtitle, actions, flush: true },
    table({ label: `Hosts of ${name}`, columns: COLUMNS, rows: hosts, key, empty }),
    notes.length > 0 && h(".rollouts-notes", notes),
  );
}

function largeCard({ name }) {
  const title = spell(name);
  const line = `anchor.pyz rollout ${endpointsFlag()} -- ${shellWord(name)}`;
  const text = "This rollout has too many records for the console. To see it, run:";
  return card({ key: `/${title}`, title }, h(".stack", h("p", text), command(line)));
}
