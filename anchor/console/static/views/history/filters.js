// The filters of the timeline, in the URL and as form controls.

import { checkbox, input, searchInput } from "../../components/controls.js";
import { h } from "../../lib/dom.js";
import { bytesOf, parseSpelling } from "../../lib/keys.js";

const TYPING_MS = 250;
const TYPES = { "": "All changes", put: "Writes", delete: "Deletions", expire: "Expiries" };
const RECORD_PREFIX = /^(rollouts|jobs)\/|anchor-bench-/; // a search there is one for the records
const LOCAL_TIME = /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d(?::\d\d(?:\.\d+)?)?))?$/;

/**
 * @typedef {object} Filter
 * @property {string} name The key or prefix as a byte string, or "" for all keys.
 * @property {boolean} isExact Whether the name is a key.
 * @property {object} scope The same two as parameters of /history and /diff.
 * @property {string} text To be found in the author or the message.
 * @property {string} type
 * @property {boolean} hidesExpiring Whether keys with a TTL or lease are left out.
 * @property {boolean} hidesRollouts Whether to leave out records of rollouts, jobs and load tests.
 * @property {string|null} until A point in history.
 */

/** Return the Filter in a URL's parameters. */
export function parseFilter(params) {
  const isExact = Boolean(params.get("key"));
  const name = parseSpelling(params.get(isExact ? "key" : "prefix") ?? "");
  const scope = name ? { [isExact ? "key" : "prefix"]: bytesOf(name) } : {};
  const [text, type, until] = ["text", "type", "until"].map((each) => params.get(each) ?? "");
  const hidesExpiring = params.get("expiring") === "false";
  const hidesRollouts = !isExact && !RECORD_PREFIX.test(name) && params.get("rollouts") !== "true";
  const point = params.get("older") || withZone(until.trim()) || null;
  return { name, isExact, scope, text, type, hidesExpiring, hidesRollouts, until: point };
}

/** Return an `element`, and `show(params)` to fill it. `onChange` gets the parameters to set. */
export function filterBar(onChange) {
  let typing;
  const report = () => {
    clearTimeout(typing);
    const [key, prefix] = exact.checked ? [name.value, ""] : ["", name.value];
    const expiring = hide.checked ? "false" : "";
    const toggles = { expiring, rollouts: records.control.checked ? "true" : "" };
    onChange({ key, prefix, text: text.value, type: type.value, until: until.value, ...toggles });
  };
  const oninput = () => {
    clearTimeout(typing);
    typing = setTimeout(report, TYPING_MS);
  };
  const labelled = (label, props) => input({ "aria-label": label, placeholder: label, ...props });
  const search = searchInput("Key prefix", { oninput });
  const toggle = checkbox("Exact key", { onchange: report });
  const hiding = checkbox("Hide expiring keys", { onchange: report });
  const records = checkbox("Show rollouts, jobs and load tests", { onchange: report });
  const [name, exact, hide] = [search, toggle, hiding].map((each) => each.querySelector("input"));
  const text = labelled("Author or message", { oninput });
  const until = labelled("Until", {
    placeholder: "Until: 10m, date, revision",
    onchange: report,
  });
  const type = h("select.input", { "aria-label": "Type of change", onchange: report },
    Object.entries(TYPES).map(([value, label]) => h("option", { value }, label)));
  return {
    element: h(".history-filters", { role: "search" },
      search, toggle, text, type, until, hiding, records),
    show(params) {
      clearTimeout(typing);
      name.value = params.get("key") || (params.get("prefix") ?? "");
      hide.checked = params.get("expiring") === "false";
      records.control.checked = params.get("rollouts") === "true";
      exact.checked = Boolean(params.get("key"));
      for (const [each, control] of Object.entries({ text, type, until })) {
        control.value = params.get(each) ?? "";
      }
    },
  };
}

/** The node would read a time without a zone in its own zone, not in that of the browser. */
function withZone(point) {
  const [, date, time = "00:00"] = point.match(LOCAL_TIME) ?? [];
  return (date && new Date(`${date}T${time}`).toJSON()) ?? point;
}
