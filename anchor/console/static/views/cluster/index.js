// The Cluster view: health, members, charts, the findings of doctor, and events.

import { errorState, loadingState } from "../../components/states.js";
import { getJson } from "../../lib/api.js";
import { h, patch } from "../../lib/dom.js";
import { poll } from "../../lib/schedule.js";
import { applicationsLine } from "./applications.js";
import { loadTest } from "./bench.js";
import { createCharts } from "./charts.js";
import { checksCard } from "./checks.js";
import { eventsCard } from "./events.js";
import { healthCard } from "./health.js";
import { membersCard } from "./members.js";
import { Samples } from "./samples.js";

const INTERVAL_MS = 500; // shorter than an election, so that one is seen
const LATE_MS = 2500; // by default, the node waits 1 s for the other members
const TIMEOUT_MS = 10_000;
const samples = new Samples(); // outlives the view, so the charts keep their past

/** Show the view in `root`. */
export function mount(root, context) {
  const { signal } = context;
  const [health, members] = [h("div", loadingState()), h("div")];
  const charts = createCharts(samples);
  const checks = checksCard(signal);
  const applications = applicationsLine(signal);
  const details = h(".stack", { hidden: true }, members, charts.element,
    h(".columns", checks.element, eventsCard(context)));
  root.append(health, applications.element, loadTest(context), details);
  let cluster = null;

  const draw = (failure) => {
    if (!cluster) {
      patch(health, errorState(failure));
      return;
    }
    patch(health, healthCard(cluster, samples.last, failure, checks.problems()));
    details.hidden = false;
    details.classList.toggle("stale", Boolean(failure));
    if (failure) applications.onError(failure);
    patch(members, membersCard(cluster, samples.last));
    charts.draw();
  };
  const update = async (roundSignal) => {
    const previous = cluster;
    const late = cluster && setTimeout(() => draw(new Error("the response is late")), LATE_MS);
    cluster = await getJson("/cluster", { signal: roundSignal, timeoutMs: TIMEOUT_MS })
      .finally(() => clearTimeout(late));
    samples.add(cluster, Date.now());
    if (previous && previous.summary !== cluster.summary) {
      checks.refresh();
      applications.refresh();
    }
    draw(null);
  };
  poll(update, { intervalMs: INTERVAL_MS, signal, onError: draw });
}
