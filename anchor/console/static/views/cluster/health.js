// The cluster's health in one sentence, and its main figures.

import { stat, toneIcon } from "../../components/display.js";
import { h } from "../../lib/dom.js";
import { formatAgo, formatBytes, formatCount, formatMs, formatTime } from "../../lib/format.js";

const STATES = {
  healthy: ["good", "Healthy"],
  degraded: ["warn", "Degraded"],
  no_leader: ["bad", "No leader"],
  no_quorum: ["bad", "No quorum"],
  no_cluster: ["info", "No cluster yet"],
};

/** Return the card for a response of /cluster. After a `failure`, that response is out of date. */
export function healthCard(cluster, sample, failure, problems) {
  const [tone, title] = (!failure && stateOf(cluster)) || ["warn", "Unknown"];
  const summary = failure
    ? `${cluster.node_id} has not reported the cluster's health since ${formatTime(sample.time)}.`
    : cluster.summary;
  const verdict = [toneIcon(tone), h("h2", title), h("p", summary)];
  return h(
    "section.card.health",
    { "aria-label": "Health", class: `tone-${tone}` },
    h("header", h(".health-summary", { role: "status" }, verdict), !failure && problems),
    h(".stats", figures(cluster, failure ? {} : sample)),
  );
}

function stateOf({ health, witness }) {
  const awaited = health === "no_quorum" && witness?.waiting_for.join(" or ");
  return awaited ? ["bad", `Waiting for ${awaited}`] : STATES[health];
}

function figures(cluster, sample) {
  const statuses = cluster.members.map((member) => member.status).filter(Boolean);
  const largest = (value) => Math.max(...statuses.map(value));
  return [
    stat("Reads per second", formatCount(sample.reads)),
    stat("Writes per second", formatCount(sample.writes)),
    stat("Write latency, p99", formatMs(sample.writeP99)),
    stat("Revision", statuses.length ? largest((status) => status.revision) : "–"),
    stat("Size on disk", formatBytes(largest((status) => status.disk.directory_bytes ?? 0) || NaN)),
    stat("Sessions", formatCount(largest((status) => status.sessions))),
    restoreCheck(statuses),
  ];
}

/** Return when a test restore of the archive last passed, if the cluster makes them. */
function restoreCheck(statuses) {
  const checks = statuses.map((status) => status.archive?.restore_check).filter(Boolean);
  const age = (check) => check.age_seconds ?? Infinity;
  const [newest] = checks.sort((one, other) => age(one) - age(other));
  if (!newest) return null;
  const passed = newest.time ? formatAgo(newest.time) : "Not yet";
  if (checks.some((check) => check.failure)) {
    return stat("Restore check", "Failed", newest.time && `Last passed ${passed}`);
  }
  return stat("Restore check", passed, newest.method === "checksums" && "Checksums only");
}
