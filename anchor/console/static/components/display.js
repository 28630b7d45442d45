// Cards, badges and other parts that only show something.

import { h } from "../lib/dom.js";
import { formatTime } from "../lib/format.js";
import { copyButton } from "./controls.js";
import { icon } from "./icon.js";

const TONE_ICONS = { good: "pass", warn: "alert", bad: "fail", info: "info" };

/** Return a titled section. A `flush` card has no padding, for a table or a list. */
export function card({ title, subtitle, actions, flush, ...props }, ...children) {
  const heading = h(".card-heading", h("h2", title), subtitle && h("span.muted", subtitle));
  return h(
    "section.card",
    { "aria-label": title, ...props },
    title && h("header.card-header", heading, actions && h(".row", actions)),
    h(".card-body", { class: flush && "flush" }, children),
  );
}

/** Return a short label. A tone is "neutral", "info", "good", "warn" or "bad". */
export function badge(text, tone = "neutral") {
  return h("span.badge", { class: `tone-${tone}` }, text);
}

/** Return the icon of a tone other than "neutral", in its colour. */
export function toneIcon(tone) {
  return h("span.tone-icon", { class: `tone-${tone}` }, icon(TONE_ICONS[tone]));
}

/** Return a message in a tinted box. */
export function notice(tone, ...children) {
  const role = tone === "bad" ? "alert" : "status";
  return h(".notice", { class: `tone-${tone}`, role }, toneIcon(tone), h("div", children));
}

/** Return a large figure with a label and an optional detail. Put several into `.stats`. */
export function stat(label, value, detail) {
  const parts = [h(".stat-label", label), h(".stat-value", value)];
  return h(".stat", parts, detail && h(".stat-detail", detail));
}

/** Return a list of names and values. Falsy items of `pairs` are omitted. */
export function facts(pairs) {
  const items = pairs.filter(Boolean).map(([name, value]) => [h("dt", name), h("dd", value)]);
  return h("dl.facts", items);
}

/** Return a decorative bar that is filled to a fraction between 0 and 1. */
export function meter(fraction, tone = "info") {
  const style = { width: `${100 * Math.min(1, Math.max(0, fraction || 0))}%` };
  return h("span.meter", { class: `tone-${tone}`, "aria-hidden": true }, h("span", { style }));
}

/** Return a shell command or a token, with a button that copies it. */
export function command(text, copyLabel = "Copy the command") {
  const words = text.split(/(\s+)/).map((part, index) => (index % 2 ? part : h("span", part)));
  return h(".command", h("code", words), copyButton(text, copyLabel));
}

/** Return a time in the local zone, with UTC as its tooltip. */
export function timestamp(time, format = formatTime) {
  const utc = new Date(time ?? NaN).toJSON();
  return h("time", { datetime: utc, title: utc }, format(time));
}
