// The findings of doctor, worst first, each problem with the command that fixes it.

import { button } from "../../components/controls.js";
import { badge, card, command, toneIcon } from "../../components/display.js";
import { live } from "../../components/states.js";
import { getJson } from "../../lib/api.js";
import { h, patch } from "../../lib/dom.js";
import { plural, sentence } from "../../lib/format.js";

const INTERVAL_MS = 15_000;
const RESULTS = {
  fail: { tone: "bad", label: "Failure", count: (number) => plural(number, "failure") },
  warn: { tone: "warn", label: "Warning", count: (number) => plural(number, "warning") },
  pass: { tone: "good", label: "Passed", count: (number) => `${number} passed` },
};

/** Return the card's element, and a function that runs the checks again. */
export function checksCard(signal) {
  const [counts, list] = [h(".row"), h(".feed", { tabindex: 0 })];
  const render = ({ findings }) => {
    const groups = Object.entries(RESULTS)
      .map(([result, style]) => [style, findings.filter((each) => each.result === result)])
      .filter(([, group]) => group.length);
    patch(counts, groups.map(([{ count, tone }, group]) => badge(count(group.length), tone)));
    return h("ul", groups.map(([style, group]) => group.map((each) => finding(each, style))));
  };
  const load = (roundSignal) => getJson("/doctor", { signal: roundSignal });
  const { refresh } = live(list, { load, render, intervalMs: INTERVAL_MS, signal });
  const again = button("Check again", {
    kind: "ghost", icon: "refresh", iconOnly: true, small: true, onclick: refresh,
  });
  return { element: card({ title: "Checks", actions: [counts, again], flush: true }, list), refresh };
}

function finding({ check, message, advice, command: fix }, { tone, label }) {
  return h(
    "li.finding",
    { "data-check": check },
    toneIcon(tone),
    h(
      "div",
      h("p", h("span.visually-hidden", `${label}: `), sentence(message)),
      advice && h("p.muted", fix ? `${advice}:` : sentence(advice)),
      fix && command(fix),
    ),
  );
}
