// The findings of doctor, worst first, each problem with the command that fixes it.

import { button } from "../../components/controls.js";
import { badge, card, command, toneIcon } from "../../components/display.js";
import { live } from "../../components/states.js";
import { getJson } from "../../lib/api.js";
import { h, patch } from "../../lib/dom.js";
import { plural, sentence } from "../../lib/format.js";

const INTERVAL_MS = 15_000;
const NAMES = { tls: "TLS" }; // the others follow from the name of the check
const RESULTS = {
  fail: { tone: "bad", label: "Failure", count: (number) => plural(number, "failure") },
  warn: { tone: "warn", label: "Warning", count: (number) => plural(number, "warning") },
  pass: { tone: "good", label: "Passed", count: (number) => `${number} passed` },
};

/**
 * Return the card's `element`, `refresh()` to run the checks again, and `problems()`, which returns
 * a button that counts the failures and warnings and leads to them.
 */
export function checksCard(signal) {
  const [counts, list] = [h(".row"), h(".feed", { tabindex: 0 })];
  let groups = [];
  const render = ({ findings }) => {
    groups = Object.entries(RESULTS)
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
  const problems = () => {
    const found = groups.filter(([style]) => style !== RESULTS.pass);
    const text = found.map(([{ count }, group]) => count(group.length)).join(", ");
    return text && button(text, { icon: "alert", small: true, onclick: () => list.focus() });
  };
  const element = card({ title: "Checks", actions: [counts, again], flush: true }, list);
  return { element, refresh, problems };
}

function finding({ check, message, advice, command: fix }, { tone, label }) {
  const words = NAMES[check] ?? check[0].toUpperCase() + check.slice(1).replaceAll("_", " ");
  const name = h("strong", `${words}:`);
  return h(
    "li.finding",
    { "data-check": check },
    toneIcon(tone),
    h(
      "div",
      h("p", h("span.visually-hidden", `${label}: `), name, " ", sentence(message)),
      advice && h("p.muted", fix ? `${advice}:` : sentence(advice)),
      fix && command(fix),
    ),
  );
}
