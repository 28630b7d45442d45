// One page of revisions, newest first. The newest page follows the store, except while the user
// points at it, has scrolled it or moves through it by keyboard.

import { button } from "../../components/controls.js";
import { notice, timestamp } from "../../components/display.js";
import { emptyState, errorState, loadingState } from "../../components/states.js";
import { reloader } from "../../lib/changes.js";
import { h, patch } from "../../lib/dom.js";
import { formatCount, sentence } from "../../lib/format.js";
import { spell } from "../../lib/keys.js";
import { href } from "../../lib/links.js";
import { readRevisions, withNewer } from "./revisions.js";
import { describeStart } from "./start.js";

const DAY = new Intl.DateTimeFormat("en-US", { dateStyle: "full" });
const CLOCK = new Intl.DateTimeFormat("en-US", { timeStyle: "medium", hourCycle: "h23" });

/** Show the revisions that match a Filter in `container`. */
export function showTimeline(container, filter, { user, params, navigate, signal }) {
  const scroller = h(".history-scroll", { onkeydown: moveFocus });
  const catchUp = button("Show newer changes", {
    kind: "primary",
    small: true,
    class: "history-newer",
    hidden: true,
    onclick() {
      draw({ showLatest: true });
      scroller.scrollTop = 0;
      scroller.querySelector(".history-entry").focus();
    },
  });
  let [page, latest] = [null, null]; // as it is shown, and as it was last read
  let [failure, selected, isOwnChange] = [null, null, false];
  let start = ""; // describes the history as it was when its oldest changes were read

  async function load() {
    const isWanted = isOwnChange;
    isOwnChange = false;
    const newer = await readRevisions(filter, latest?.until, signal).catch((error) => {
      if (!latest || error.code !== "compacted") throw error;
      latest = null; // the history has moved on while the tab was hidden
      return readRevisions(filter, null, signal);
    });
    if (!latest) start = await describeStart(user, signal);
    [latest, failure] = [latest ? withNewer(latest, newer) : newer, null];
    const isInUse = scroller.scrollTop > 0 ||
      scroller.querySelector(".history-entry:is(:hover, :focus-visible)");
    draw({ showLatest: isWanted || !isInUse });
  }

  function onError(error) {
    failure = error;
    draw();
  }

  function draw({ showLatest = false } = {}) {
    if (showLatest) page = latest;
    catchUp.hidden = !latest || latest.revisions[0] === page?.revisions[0];
    if (!page) {
      patch(scroller, failure ? errorState(failure, loader.now) : loadingState());
      return;
    }
    const { revisions, older, hasHidden } = page;
    const tabStop = revisions.find((each) => each.revision === selected) ?? revisions[0];
    const items = revisions.map((each, index) => {
      const url = href("history", { ...Object.fromEntries(params), revision: each.revision });
      const props = { href: url, tabindex: each === tabStop ? 0 : -1 };
      const day = dayOf(each);
      const startsDay = index === 0 || day !== dayOf(revisions[index - 1]);
      return [
        startsDay && h("h2", { key: `${day}:${index}` }, day),
        entry(each, { ...props, "aria-current": each.revision === selected ? "true" : null }),
      ];
    });
    const onclick = () => navigate({ older });
    const next = older !== null && button(items.length ? "Older changes" : "Search older changes",
      { onclick });
    const warning = failure?.status > 0 && `Not up to date. ${sentence(failure.message)}`;
    const hidden = hasHidden ? "The records of rollouts, jobs and load tests are hidden." : "";
    const end = `${hidden} ${start}`.trim();
    patch(scroller, warning && h(".history-warning", { key: "warning" }, notice("warn", warning)),
      items.length ? items : nothingFound(filter, older, next, end),
      items.length > 0 && h("footer", { key: "end" }, next || end || "No older changes."));
  }

  container.replaceChildren(catchUp, scroller);
  const loader = reloader(load, { signal, onError });
  const isLive = !filter.until;
  return {
    changed: () => isLive && loader.soon(),
    reload() {
      isOwnChange = true;
      if (isLive) loader.now();
    },
    newestRevision: () => page?.until,
    select(revision) {
      selected = revision;
      draw();
    },
  };
}

function dayOf({ time }) {
  return time ? DAY.format(new Date(time)) : "No time was recorded";
}

function entry({ revision, time, author, message, sample, count, isPartial }, props) {
  const hidden = count - sample.length;
  const more = `and ${isPartial ? "at least " : ""}${formatCount(hidden)} more`;
  return h("a.history-entry", { key: revision, ...props },
    h("span.history-origin",
      time && timestamp(time, (each) => CLOCK.format(new Date(each))),
      h("strong.truncate", author),
      h("span.history-number", `#${revision}`)),
    message && h("span.truncate", message),
    sample.map(({ key, type }) => h("span.history-key",
      h("span", { class: `history-${type}` }, type), h("span.truncate", spell(key)))),
    hidden > 0 && h("span.small.muted", more));
}

function nothingFound({ name, text, type, until }, older, next, end) {
  if (!(name || text || type || until || next || end)) {
    const explanation = "Every write appears here, with its time and author, and can be undone.";
    return emptyState({ icon: "history", title: "No changes yet", text: explanation });
  }
  const title = next ? `No match after revision ${older}` : "No matching changes";
  const finding = next
    ? "The older changes have not been searched yet."
    : "Nothing in the retained history matches the filters.";
  return emptyState({ icon: "search", title, text: `${finding} ${end}`.trim() }, next);
}

function moveFocus(event) {
  const entries = [...event.currentTarget.querySelectorAll(".history-entry")];
  const index = entries.indexOf(event.target);
  const moves = { ArrowDown: index + 1, ArrowUp: index - 1, Home: 0, End: entries.length - 1 };
  if (index < 0 || !(event.key in moves)) return;
  event.preventDefault();
  entries[moves[event.key]]?.focus();
}
