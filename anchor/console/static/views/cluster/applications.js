// One line on rollouts, jobs and services, as the node words it, with links to their views.

import { toneIcon } from "../../components/display.js";
import { getJson } from "../../lib/api.js";
import { h, patch } from "../../lib/dom.js";
import { href } from "../../lib/links.js";
import { poll } from "../../lib/schedule.js";

const INTERVAL_MS = 5000;
const TIMEOUT_MS = 10_000;
// The other results are warnings.
const TONES = { fail: "bad", pass: "good", neutral: "info", denied: "info" };
const VIEWS = { rollouts: ["rollouts"], jobs: ["locks", { tab: "jobs" }], services: ["services"] };

/** Return the line's `element`, `refresh()`, and `onError(error)`, which withdraws its claims. */
export function applicationsLine(signal) {
  const list = h("ul", h("li.muted", "Checking…"));
  const update = async (roundSignal) => {
    const options = { signal: roundSignal, timeoutMs: TIMEOUT_MS };
    patch(list, (await getJson("/applications", options)).topics.map(item));
  };
  const onError = (error) => patch(list, item({ summary: "not checked", detail: error.message }));
  const { refresh } = poll(update, { intervalMs: INTERVAL_MS, signal, onError });
  const title = "Applications";
  const element = h("section.card.applications", { "aria-label": title }, h("h2", title), list);
  return { element, refresh, onError };
}

function item({ topic, result, summary, detail }) {
  const tone = TONES[result] ?? "warn";
  const text = topic ? h("a", { href: linkTo(topic, result) }, summary) : summary;
  return h("li", { key: topic, class: `tone-${tone}` }, toneIcon(tone),
    h("p", text, " ", detail && h("span.muted", `(${detail})`)));
}

/** The views also list names outside the usual prefix, of which an "ok" says nothing. */
function linkTo(topic, result) {
  const [view, params] = VIEWS[topic];
  const isFiltered = topic !== "services" && ["pass", "neutral"].includes(result);
  return href(view, isFiltered ? { ...params, prefix: `${topic}/` } : params);
}
