// The Jobs section: each scheduled job with the state that the node has decided, problems first.

import { searchInput } from "../../components/controls.js";
import { badge, card, command, notice, timestamp } from "../../components/display.js";
import { emptyState, live } from "../../components/states.js";
import { table } from "../../components/table.js";
import { printable } from "../../lib/bytes.js";
import { h } from "../../lib/dom.js";
import { formatDuration, formatTime, sentence } from "../../lib/format.js";
import { bytesOf, parseSpelling, spell } from "../../lib/keys.js";
import { href } from "../../lib/links.js";
import { restingSearch } from "../../lib/search.js";
import { loadJobs } from "./requests.js";

const RELOAD_MS = 2000; // a job becomes overdue without a write, so a watch would not report it
const MAX_JOBS = 200; // that are shown; the filter finds the others
const USUAL_PREFIX = "jobs/";
const UTC_TIME = /(\d{4}-\d\d-\d\d) ([\d:]{8}) UTC/g;
const TONES = { running: "info", ok: "good" };
const COLUMNS = [
  { label: "Job", cell: nameOf },
  { label: "State", cell: ({ state, problem }) => badge(state, problem ? "bad" : TONES[state]) },
  { label: "Runs", grow: true, cell: runsOf },
  { label: "Next run", numeric: true, cell: ({ next }) => (next ? timestamp(next) : "–") },
];

/** Fill `root` until `signal` is aborted. Return a function to call when the URL has changed. */
export function showJobs(root, context, signal) {
  const parameter = () => context.params.get("prefix") ?? "";
  const find = restingSearch(loadJobs);
  const load = (roundSignal) => find(parameter(), roundSignal);

  function render({ jobs, isComplete, prefix }) {
    const wanted = prefix || USUAL_PREFIX;
    const isRestricted = !context.user.mayReadPrefix(bytesOf(parseSpelling(wanted)));
    const notes = [
      isRestricted && `You may not read all of “${wanted}”, so jobs may be missing.`,
      (!isComplete || jobs.length > MAX_JOBS) &&
        "There may be more jobs. Type the start of a name to find them.",
    ].filter(Boolean);
    const rows = jobs.toSorted((a, b) => !a.problem - !b.problem).slice(0, MAX_JOBS);
    const empty = noJobs(prefix, isRestricted);
    return [
      notes.map((text) => h(".live-warning", { key: text }, notice("info", text))),
      table({ label: "Jobs", columns: COLUMNS, rows, key: ({ name }) => name, empty }),
    ];
  }

  function oninput() {
    context.setParams({ prefix: filter.value }, { replace: true });
    region.refresh();
  }

  const actions = searchInput("Filter by prefix", { value: parameter(), oninput });
  const filter = actions.querySelector("input");
  const body = h(".locks-jobs");
  const heading = { title: "Jobs", subtitle: "Scheduled by cron or by a client" };
  root.append(card({ ...heading, class: "locks-card", actions, flush: true }, body));
  const region = live(body, { load, render, subject: parameter, intervalMs: RELOAD_MS, signal });
  return () => {
    filter.value = parameter();
    region.refresh();
  };
}

function nameOf({ name, schedule }) {
  const link = h("a.mono", { href: href("keys", { key: spell(`${name}.ticks`) }) }, spell(name));
  return [link, h(".muted.small", printable(schedule))];
}

function runsOf({ problem, note, running, last }) {
  const current = running.map(({ host, start }) => {
    return h("div", "Started at ", timestamp(start), ` on ${printable(host)}.`);
  });
  return [
    problem && h("div", h("strong", inLocalTime(problem))),
    note && h("div", inLocalTime(note)),
    current,
    last && lastRun(last),
  ];
}

/** The node's sentences have times in UTC, and the rest of the row has local ones. */
function inLocalTime(text) {
  const toLocal = (_, date, clock) => formatTime(`${date}T${clock}Z`);
  return sentence(printable(text).replace(UTC_TIME, toLocal));
}

function lastRun({ host, start, end, exit_code: code }) {
  const duration = formatDuration((Date.parse(end) - Date.parse(start)) / 1000);
  const outcome = ` on ${printable(host)}, for ${duration}, exit code ${code}`;
  return h(".muted", "Last run: ", timestamp(start), outcome);
}

function noJobs(prefix, isRestricted) {
  if (prefix) {
    const text = `No job that you may see starts with “${prefix}”.`;
    return emptyState({ icon: "search", title: "No matching jobs", text });
  }
  if (isRestricted) return emptyState({ icon: "lock", title: "No jobs that you may see" });
  const text = "Scheduled jobs appear here with their last run. To try one, run:";
  const example = command("anchor.pyz cron jobs/report '* * * * *' -- date");
  return emptyState({ icon: "clock", title: "No jobs", text }, example);
}
