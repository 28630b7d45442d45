// The load test: a confirmation with its plan, then its progress and its histograms.

import { button, field, input } from "../../components/controls.js";
import { InputError, dialog } from "../../components/dialog.js";
import { card, meter, notice, stat } from "../../components/display.js";
import { ApiError, isAbort, requestJson, streamJson } from "../../lib/api.js";
import { h, patch } from "../../lib/dom.js";
import { formatBytes, formatCount, formatMs, plural, sentence } from "../../lib/format.js";

const OWN_PREFIX = "anchor-bench-"; // The node appends a random part.
const NO_RESULT = " How far the test got is unknown. Any keys that it has left will expire.";
const VIEW_LEFT = "The view that would show the test has closed. Start the test again in Cluster.";

/** Add the button to the view's actions, and return the element that shows the test. */
export function loadTest({ user, actions, signal }) {
  const element = h("div", { hidden: true });
  let running = null;

  const show = (...content) => {
    const close = button(running ? "Stop" : "Close", { small: true, onclick: dismiss });
    element.hidden = false;
    patch(element, card({ title: "Load test", actions: close }, h(".stack", content)));
  };
  function dismiss() {
    running?.abort();
    element.hidden = true;
    start.focus();
  }
  async function onclick() {
    if (running) return;
    const test = (running = new AbortController());
    const options = { signal: AbortSignal.any([signal, test.signal]) };
    let isWanted = false;
    try {
      const prefix = mayUseTopLevel ? "" : await askForPrefix(options);
      isWanted = prefix !== null && (await isConfirmed(prefix, options));
      const result = isWanted && (await run(prefix, options, show));
      running = null;
      if (result) show(outcome(result));
    } catch (error) {
      running = null;
      const doubt = isWanted && error.effect === "unknown" && NO_RESULT;
      if (error instanceof ApiError) show(notice("bad", sentence(error.message), doubt));
      else if (!isAbort(error)) throw error;
    }
  }
  const start = button("Run a load test", { icon: "play", onclick });
  const { admin, write } = user.permissions;
  const prefixes = write.filter((grant) => "prefix" in grant).map(({ prefix }) => prefix);
  const mayUseTopLevel = admin || prefixes.some((prefix) => OWN_PREFIX.startsWith(prefix));
  if (admin || prefixes.length) actions.append(start);
  return element;
}

function requestPlan(prefix, options) {
  return requestJson("POST", "/bench", { ...options, json: { prefix, dry_run: true } });
}

/** Return a prefix that the node accepts, or null if the user cancels. */
async function askForPrefix(options) {
  const prefix = input({ class: "mono", autofocus: true });
  const hint = "You must be allowed to write there. An application that reads this prefix would " +
    "receive the test's keys.";
  const action = (unlessCancelled) => {
    if (options.signal.aborted) throw new InputError(VIEW_LEFT);
    if (!prefix.value) throw new InputError("enter a prefix that no application reads");
    return unlessCancelled(requestPlan(prefix.value, options));
  };
  const [title, body] = ["Where may the load test write?", field("Prefix", prefix, hint)];
  return (await dialog({ title, body, confirmLabel: "Continue", action })) ? prefix.value : null;
}

async function isConfirmed(prefix, options) {
  const { plan } = await requestPlan(prefix, options);
  const phases = plan.may_read ? "write and then read" : "write";
  const body = [
    h("p", `${plural(plan.clients, "client")} inside this node ${phases} for up to `,
      `${plan.duration_seconds} s each. They write at most ${formatBytes(plan.max_bytes)} below `,
      h("code", `${prefix}${OWN_PREFIX}…/`), ", and delete their keys afterwards."),
    notice("warn", "The load is real. It slows other clients, and the writes stay in the history."),
  ];
  return dialog({ title: "Run a load test?", body, confirmLabel: "Run the test" });
}

async function run(prefix, options, show) {
  const headers = { Accept: "application/x-ndjson" };
  show(h("p", "Starting…"), meter(0));
  const request = { ...options, headers, json: { prefix } };
  for await (const lines of streamJson("POST", "/bench", request)) {
    const line = lines.at(-1);
    if ("cleaned_up" in line) return line;
    if (!line.progress) continue;
    const { phase, fraction, per_second: rate } = line.progress;
    show(h("p", sentence(`${phase}: ${formatCount(rate)} per second`)), meter(fraction));
  }
  throw new ApiError(0, { detail: "the node ended the test without a result" });
}

function outcome({ writes, reads, error, cleaned_up: isClean }) {
  return [
    error && notice("bad", sentence(error.detail)),
    !isClean && notice("warn", "The test's keys could not be deleted. They expire by themselves."),
    h(".columns.bench-phases",
      phase("Writes", writes, "--series-2"), phase("Reads", reads, "--series-1")),
  ];
}

function phase(name, result, color) {
  if (!result) return null;
  const { per_second: rate, latency_ms: latency, errors, last_error: error, histogram } = result;
  const highest = Math.max(...histogram.map(({ count }) => count));
  const bars = histogram.map(({ up_to_ms: limit, count }) => [
    h("span", `≤ ${formatMs(limit)}`),
    meter(count / highest),
    h("span", formatCount(count)),
  ]);
  return h(
    "section.stack",
    { "aria-label": name },
    h(".stats", stat(`${name} per second`, formatCount(rate)),
      stat("p50", formatMs(latency?.p50)), stat("p99", formatMs(latency?.p99))),
    errors > 0 && notice("warn", `${plural(errors, "request")} failed: ${error?.detail}.`),
    h(".bench-histogram", { style: { "--accent": `var(${color})` } }, bars),
  );
}
