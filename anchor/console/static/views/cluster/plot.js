// Draws samples as lines over time. The SVG stretches to its box, so its labels are HTML.

import { h, svg } from "../../lib/dom.js";
import { formatTime } from "../../lib/format.js";
import { MAX_GAP_MS } from "./samples.js";

const SIZE = 1000;
const LABEL_ROWS = 5; // so that the labels of close elections do not overlap

/**
 * Return the parts of a chart.
 *
 * @param {object} chart An item of CHARTS in charts.js.
 * @param {import("./samples.js").Sample[]} samples
 * @param {{start: number, end: number}} period
 * @param {import("./samples.js").Sample} [selected] The sample to mark.
 */
export function plot({ series, formatAxis, minTop }, samples, { start, end }, selected) {
  const values = samples.flatMap((sample) => series.map(({ field }) => sample[field] ?? 0));
  const highest = Math.max(0, ...values);
  const top = axisTop(Math.max(highest, minTop));
  const x = (time) => Math.round((SIZE * (time - start)) / (end - start));
  const y = (value) => Math.round(SIZE * (1 - value / top));
  const levels = [top, top / 2, 0];
  const drawing = svg(
    "svg",
    { viewBox: `0 0 ${SIZE} ${SIZE}`, preserveAspectRatio: "none", "aria-hidden": true },
    svg("path.plot-grid", { d: levels.map((level) => `M0 ${y(level)}H${SIZE}`).join("") }),
    svg("path.plot-outage", { d: outages(samples, x) }),
    series.map((each) => line(each, segments(samples, each.field), x, y)),
    svg("path.plot-cursor", { d: selected && `M${x(selected.time)} 0V${SIZE}` }),
  );
  const note = highest === 0 && h("p.plot-note", "No requests");
  return [
    h(".plot-levels", levels.map((level) => h("span", formatAxis(level)))),
    h(".plot-area", drawing, h("div", leaderChanges(samples, x)), note),
    h(".plot-times", [start, (start + end) / 2, end].map((time) => h("span", formatTime(time)))),
  ];
}

/** Return a round number that is at least `value`, and whose half is round too. */
function axisTop(value) {
  const unit = 10 ** Math.floor(Math.log10(value));
  return unit * [1, 2, 3, 4, 6, 8, 10].find((factor) => factor * unit >= value * 0.999);
}

/** Split the values of one field into runs without a gap. */
function segments(samples, field) {
  const runs = [];
  samples.forEach((sample, index) => {
    if (sample[field] === null) return;
    const before = samples[index - 1];
    if (!before || before[field] === null || sample.time - before.time > MAX_GAP_MS) runs.push([]);
    runs.at(-1).push([sample.time, sample[field]]);
  });
  return runs;
}

function line({ color, dashed, filled }, runs, x, y) {
  const points = (run) => run.map(([time, value]) => `${x(time)} ${y(value)}`).join("L");
  const area = (run) => `M${x(run[0][0])} ${SIZE}L${points(run)}V${SIZE}z`;
  const outline = runs.map((run) => `M${points(run)}h0`).join(""); // h0 draws a lone point
  return svg(
    "g",
    { style: { color } },
    filled && svg("path.plot-fill", { d: runs.map(area).join("") }),
    svg("path.plot-line", { class: dashed && "dashed", d: outline }),
  );
}

/** Return a path that covers the times without a leader. */
function outages(samples, x) {
  const boxes = samples.map((sample, index) => {
    if (sample.leader) return "";
    const until = Math.min(samples[index + 1]?.time ?? sample.time, sample.time + MAX_GAP_MS);
    return `M${x(sample.time)} 0H${x(until)}V${SIZE}H${x(sample.time)}z`;
  });
  return boxes.join("");
}

function leaderChanges(samples, x) {
  const led = samples.filter((sample) => sample.leader);
  const changes = led.filter((sample, index) => index && sample.leader !== led[index - 1].leader);
  // A change during a gap has no known time. The events have it.
  const isSeen = (sample) => sample.time - samples[samples.indexOf(sample) - 1].time <= MAX_GAP_MS;
  return changes.filter(isSeen).map(({ time, leader }, index) => {
    const style = { left: `${(100 * x(time)) / SIZE}%`, "--row": index % LABEL_ROWS };
    const props = { style, class: x(time) < SIZE / 3 && "early" };
    return h(".plot-marker", props, h("span", `${leader} leads`));
  });
}
