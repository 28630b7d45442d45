// The table of members, and the witness.

import { badge, card } from "../../components/display.js";
import { emptyState } from "../../components/states.js";
import { table } from "../../components/table.js";
import { h } from "../../lib/dom.js";
import {
  formatBytes, formatCount, formatDuration, formatMs, sentence,
} from "../../lib/format.js";
import { consoleUrl } from "../../lib/links.js";

const ROLES = {
  leader: ["Leader", "info"],
  follower: ["Follower", "neutral"],
  learner: ["Learner", "neutral"],
  pre_candidate: ["Candidate", "warn"],
  candidate: ["Candidate", "warn"],
  joining: ["Joining", "warn"],
  removed: ["Removed", "bad"],
};

const WITNESS_STATES = {
  ok: ["OK", "good"],
  unknown: ["Not read yet", "warn"],
  pending: ["Not added yet", "warn"],
  unreachable: ["Unreachable", "warn"],
  missing: ["Record missing", "warn"],
  damaged: ["Record damaged", "warn"],
  foreign: ["Record of another cluster", "warn"],
  rolled_back: ["Record rolled back", "warn"],
  fenced: ["Fenced by recover", "bad"],
};

/** Return the card for a response of /cluster and its sample. */
export function membersCard(cluster, sample) {
  const leader = cluster.members.find((member) => member.id === cluster.leader_id)?.status;
  const roundTrip = ({ id }) => leader?.peers.find((peer) => peer.id === id)?.round_trip_ms;
  const load = ({ id }) => sample.rates.get(id)?.reads + sample.rates.get(id)?.writes;
  const detail = (label, cell) => ({ label, cell, numeric: true, optional: true });
  const columns = [
    { label: "Member", cell: (member) => name(member, cluster) },
    { label: "Role", cell: role },
    { label: "Address", cell: (member) => address(member, cluster), optional: true },
    { label: "Lag (entries)", cell: (member) => formatCount(member.lag), numeric: true },
    detail("Round trip", (member) => formatMs(roundTrip(member))),
    detail("Requests/s", (member) => formatCount(load(member))),
    detail("Free disk", ({ status }) => freeDisk(status?.disk)),
    detail("Uptime", ({ status }) => formatDuration(status?.uptime_seconds)),
    detail("Version", ({ status }) => status?.version ?? "–"),
  ];
  const tieBreak = 2 * cluster.quorum === cluster.voters ? " with the witness" : "";
  const quorum = `a quorum is ${cluster.quorum} of ${cluster.voters}${tieBreak}`;
  const subtitle = cluster.voters > 0 && `Term ${formatCount(cluster.term)} · ${quorum}`;
  const empty = emptyState({
    icon: "cluster",
    title: "No members yet",
    text: "This node is waiting for its peers. The events below say which.",
  });
  return card(
    { title: "Members", subtitle, flush: true, class: "members" },
    table({ label: "Members", columns, rows: cluster.members, key: ({ id }) => id, empty }),
    cluster.witness && witnessRow(cluster.witness),
  );
}

function witnessRow({ location, state, error, votes, holders }) {
  const [label, tone] = WITNESS_STATES[state] ?? [state, "warn"];
  const copies = holders.length > 0 && `New writes are only on ${holders.join(" and ")}`;
  return h(
    ".witness",
    { role: "group", "aria-label": "Witness" },
    h("span.member-name", h("span.dot", { class: `tone-${tone}` }), h("strong", "Witness")),
    badge(label, tone),
    !votes && state !== "pending" && badge("No vote"),
    h("span.mono.muted", location),
    copies && badge(copies, "warn"),
    error && h("p.muted", sentence(error)),
  );
}

function name(member, cluster) {
  const problem = cluster.missing.find(({ id }) => id === member.id);
  const tone = !member.up ? "bad" : problem ? "warn" : "good";
  return h(
    "span.member-name",
    { title: problem?.detail },
    h("span.dot", { class: `tone-${tone}` }),
    h("strong", member.id),
    member.id === cluster.node_id && h("span.muted.small", "this node"),
  );
}

function role(member) {
  if (!member.up) return badge("Down", "bad");
  return badge(...(ROLES[member.role] ?? [member.role]));
}

function address(member, cluster) {
  const url = member.up && member.id !== cluster.node_id && consoleUrl(member.http_address);
  if (!url) return h("span.mono.muted", member.http_address);
  return h("a.mono", { href: url, title: `Open the console of ${member.id}` }, member.http_address);
}

function freeDisk(disk) {
  if (disk?.full) return badge("Full", "bad");
  return disk?.over_quota ? badge("Over quota", "bad") : formatBytes(disk?.free_bytes);
}
