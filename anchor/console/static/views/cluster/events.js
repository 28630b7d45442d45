// The events of the node that serves the page, newest first.

import { segmented } from "../../components/controls.js";
import { badge, card, timestamp } from "../../components/display.js";
import { emptyState, live } from "../../components/states.js";
import { getJson } from "../../lib/api.js";
import { printable } from "../../lib/bytes.js";
import { h, patch } from "../../lib/dom.js";

const INTERVAL_MS = 1000;
const MAX_EVENTS = 100; // per group, so that denied requests do not displace an election
const AUDIT_KINDS = ["audit", "login", "refusal"];
const GROUPS = { cluster: "Cluster", audit: "Audit" };
const TONES = { election: "info", disk: "warn", refusal: "bad" };

/** Return the card. The URL's parameter `events` selects the group. */
export function eventsCard(context) {
  const [choice, list] = [h("div"), h(".feed", { tabindex: 0 })];
  const events = { cluster: [], audit: [] };
  let since = 0;

  const load = async (signal) => {
    const page = await getJson("/events", { query: { since }, signal });
    // After a restart with an earlier clock, the node sends all its events.
    if (page.next < since) Object.assign(events, { cluster: [], audit: [] });
    since = page.next;
    for (const event of page.events) {
      const group = events[AUDIT_KINDS.includes(event.kind) ? "audit" : "cluster"];
      group.unshift(event);
      group.splice(MAX_EVENTS);
    }
    return events;
  };
  const select = (group) => {
    context.setParams({ events: group === "cluster" ? null : group });
    redraw();
  };
  const render = () => {
    const group = context.params.get("events") === "audit" ? "audit" : "cluster";
    patch(choice, segmented("Kind of events", GROUPS, group, select));
    if (events[group].length) return h("ul", events[group].map(row));
    const text = "This node records administrative and denied requests here.";
    return emptyState({ icon: "clock", title: "No events", text: group === "audit" && text });
  };
  const { redraw } = live(list, { load, render, intervalMs: INTERVAL_MS, signal: context.signal });
  context.onParams(redraw);
  return card({ title: "Events", subtitle: "Of this node", actions: choice, flush: true }, list);
}

function row({ number, time, kind, message }) {
  const parts = [timestamp(time), h("span", badge(kind, TONES[kind])), h("p", printable(message))];
  return h("li.event", { key: number }, parts);
}
