// The charts of throughput and latency. The pointer or the arrow keys select a moment in both.

import { card } from "../../components/display.js";
import { h, patch } from "../../lib/dom.js";
import { formatCompact, formatCount, formatMs, formatTime } from "../../lib/format.js";
import { plot } from "./plot.js";

const MIN_PERIOD_MS = 30_000;
const [READS, WRITES] = ["var(--series-1)", "var(--series-2)"];
const CHARTS = [
  {
    title: "Throughput",
    subtitle: "Requests per second, all members",
    series: [
      { label: "Reads", field: "reads", color: READS, filled: true },
      { label: "Writes", field: "writes", color: WRITES, filled: true },
    ],
    format: formatCount,
    formatAxis: formatCompact,
    minTop: 10,
  },
  {
    title: "Latency",
    subtitle: "Slowest member, over 10 s",
    series: [
      { label: "Read p50", field: "readP50", color: READS },
      { label: "p99", field: "readP99", color: READS, dashed: true },
      { label: "Write p50", field: "writeP50", color: WRITES },
      { label: "p99", field: "writeP99", color: WRITES, dashed: true },
    ],
    format: formatMs,
    formatAxis: (ms) => (ms >= 1000 ? `${ms / 1000} s` : `${Number(ms.toPrecision(3))} ms`),
    minTop: 1,
  },
];

/** Return the charts' element, and a function that draws the current samples into it. */
export function createCharts(samples) {
  const element = h(".columns");
  let selected;

  const period = () => {
    const end = samples.last.time;
    return { start: Math.min(samples.all[0].time, end - MIN_PERIOD_MS), end };
  };
  const select = (sample) => {
    if (sample === selected) return;
    selected = sample;
    draw();
  };
  const onpointermove = (event) => {
    const box = event.currentTarget.querySelector(".plot-area").getBoundingClientRect();
    const { start, end } = period();
    const time = start + ((end - start) * (event.clientX - box.left)) / box.width;
    const distance = (sample) => Math.abs(sample.time - time);
    select(samples.all.reduce((best, each) => (distance(each) < distance(best) ? each : best)));
  };
  const onkeydown = (event) => {
    const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (!step || event.altKey) return;
    event.preventDefault();
    select(samples.all[Math.max(0, samples.all.indexOf(selected ?? samples.last) + step)]);
  };
  const deselect = () => select(undefined);
  const listeners = { onpointermove, onkeydown, onpointerleave: deselect, onblur: deselect };

  function draw() {
    if (!samples.all.includes(selected)) selected = undefined;
    patch(element, CHARTS.map((chart) => {
      const label = `${chart.title} over time. The arrow keys select a moment.`;
      const props = { tabindex: 0, role: "img", "aria-label": label, ...listeners };
      const actions = selected && h("time.muted.small", formatTime(selected.time));
      return card(
        { title: chart.title, subtitle: chart.subtitle, actions, class: "chart" },
        legend(chart, selected ?? samples.last),
        h(".plot", props, plot(chart, samples.all, period(), selected)),
      );
    }));
  }
  return { element, draw };
}

function legend({ series, format }, sample) {
  const items = series.map(({ label, field, color, dashed }) => {
    const swatch = h("span.swatch", { class: dashed && "dashed", style: { color } });
    return h("li", swatch, h("span.muted", label), h("strong", format(sample[field])));
  });
  return h("ul.legend", items);
}
