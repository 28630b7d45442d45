// Line icons on a grid of 16 by 16.

import { svg } from "../lib/dom.js";

const circle = (x, y, r) => `M${x - r} ${y}a${r} ${r} 0 1 0 ${2 * r} 0a${r} ${r} 0 1 0 ${-2 * r} 0`;
const RING = circle(8, 8, 6.25);
const PATHS = {
  alert: "M8 2 1.5 13.5h13zM8 6.5v3M8 11.5v.01",
  check: "m3 8.5 3.2 3.2L13 4.5",
  "chevron-down": "m4 6 4 4 4-4",
  "chevron-left": "M10 4 6 8l4 4",
  "chevron-right": "m6 4 4 4-4 4",
  clock: `${RING}M8 4.5V8l2.3 1.5`,
  close: "m4 4 8 8M12 4l-8 8",
  cluster: `${circle(8, 3.5, 2)}${circle(3.25, 12, 2)}${circle(12.75, 12, 2)}` +
    "M7 5.3l-2.8 4.9M9 5.3l2.8 4.9M5.3 12h5.4",
  copy: "M5.5 5.5h8v8h-8zM10.5 3V2.5h-8v8H3",
  download: "M8 2v8M4.5 7 8 10.5 11.5 7M2.5 13.5h11",
  edit: "m2.5 13.5.7-3.2L11 2.5 13.5 5l-7.8 7.8zM9.5 4 12 6.5",
  fail: `${RING}M5.8 5.8l4.4 4.4M10.2 5.8l-4.4 4.4`,
  file: "M3.5 1.75h5.5l3.5 3.5v9h-9zM9 1.75v3.5h3.5",
  folder: "M1.75 3h4.5l1.5 2h6.5v8h-12.5z",
  history: "M2.2 6a6 6 0 1 1-.1 3.3M2 2.5V6h3.5M8 5v3.2l2.2 1.3",
  info: `${RING}M8 7.5V11M8 5v.01`,
  key: `${circle(5, 11, 3)}M7.2 8.8 13.5 2.5M11.5 4.5l2 2M9.5 6.5 11 8`,
  keyboard: "M1.5 4h13v8.5h-13zM4.25 6.75v.01M6.75 6.75v.01M9.25 6.75v.01M11.75 6.75v.01M5 10h6",
  lock: "M3 7h10v7H3zM5.25 7V4.75a2.75 2.75 0 0 1 5.5 0V7M8 9.8v1.4",
  logout: "M6.5 2.5h-4v11h4M6.5 8H14M11 5l3 3-3 3",
  monitor: "M1.75 2.75h12.5v8.25h-12.5zM8 11v2.5M5 13.5h6",
  moon: "M13.7 9.6A6 6 0 1 1 6.4 2.3a5 5 0 0 0 7.3 7.3z",
  pass: `${RING}M5.3 8.2l1.9 1.9 3.5-3.9`,
  play: "M4.5 2.75v10.5L13 8z",
  plus: "M8 3v10M3 8h10",
  refresh: "M13.8 6a6 6 0 1 0 .1 3.3M14 2.5V6h-3.5",
  rollout: "m2 3.5 1.3 1.3L5.5 2.4M8 3.5h6M2 8l1.3 1.3L5.5 6.9M8 8h6M3.5 12.5v.01M8 12.5h6",
  search: `${circle(7, 7, 4.5)}M10.4 10.4 14 14`,
  service: "M2 2.5h12v4.25H2zM2 9.25h12v4.25H2zM4.5 4.6v.01M4.5 11.4v.01",
  shield: "M8 1.75 2.75 3.5v4.3c0 3 2 5.2 5.25 6.45 3.25-1.25 5.25-3.45 5.25-6.45V3.5z",
  sun: `${circle(8, 8, 2.75)}M8 1.25v1.2M8 13.55v1.2M1.25 8h1.2M13.55 8h1.2M3.2 3.2l.9.9` +
    "M11.9 11.9l.9.9M3.2 12.8l.9-.9M11.9 4.1l.9-.9",
  trash: "M2.5 4h11M6 4V2h4v2M4 4l.6 10h6.8L12 4M6.7 7v4M9.3 7v4",
  undo: "M5.5 3 2.5 6l3 3M2.5 6h7.25a3.75 3.75 0 0 1 0 7.5H6.5",
  usage: "M2 2h12v12H2zM8.5 2v12M8.5 8.5H14",
  user: `${circle(8, 5, 2.75)}M2.75 14c.4-2.7 2.4-4 5.25-4s4.85 1.3 5.25 4`,
};

/** Return a decorative icon in the current text colour. */
export function icon(name) {
  const props = { viewBox: "0 0 16 16", "aria-hidden": true };
  return svg("svg.icon", props, svg("path", { d: PATHS[name] }));
}
