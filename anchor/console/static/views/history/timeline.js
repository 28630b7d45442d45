// One page of revisions, newest first. The newest page follows the store.

import { button } from "../../components/controls.js";
import { notice, timestamp } from "../../components/display.js";
import { emptyState, errorState, loadingState } from "../../components/states.js";
import { reloader } from "../../lib/changes.js";
import { h, patch } from "../../lib/dom.js";
import { formatCount, sentence } from "../../lib/format.js";
import { spell } from "../../lib/keys.js";
import { href } from "../../lib/links.js";
import { readRevisions, withNewer } from "./revisions.js";

const DAY = new Intl.DateTimeFormat("en-US", { dateStyle: "full" });
const CLOCK = new Intl.DateTimeFormat("en-US", { timeStyle: "medium", hourCycle: "h23" });

/** Show the revisions that match a Filter in `container`. */
export function showTimeline(container, filter, { params, navigate, signal }) {
  const scroller = h(".history-scroll", { onkeydown: moveFocus });
  let [page, failure, selected] = [null, null, null];

  async function load() {
    const newer = await readRevisions(filter, page?.until, signal).catch((error) => {
      if (!page || error.code !== "compacted") throw error;
      page = null; // the history has moved on while the tab was hidden
      return readRevisions(filter, null, signal);
    });
    [page, failure] = [page ? withNewer(page, newer) : newer, null];
    draw();
  }

  function onError(error) {
    failure = error;
    draw();
  }

  function draw() {
    if (!page) {
      patch(scroller, failure ? errorState(failure, loader.now) : loadingState());
      return;
    }
    const { revisions, older } = page;
    const tabStop = revisions.find((each) => each.revision === selected) ?? revisions[0];
    const items = revisions.map((each, index) => {
      const url = href("history", { ...Object.fromEntries(params), revision: each.revision });
      const props = { href: url, tabindex: each === tabStop ? 0 : -1 };
      const day = dayOf(each);
      return [
        (index === 0 || day !== dayOf(revisions[index - 1])) && h("h2", { key: `${day}:${index}` }, day),
        entry(each, { ...props, "aria-current": each.revision === selected ? "true" : null }),
      ];
    });
    const onclick = () => navigate({ until: older });
    const next = older !== null && button(items.length ? "Older changes" : "Search older changes",
      { onclick });
    const warning = failure?.status > 0 && `Not up to date. ${sentence(failure.message)}`;
    patch(scroller, warning && h(".history-warning", { key: "warning" }, notice("warn", warning)),
      items.length ? items : nothingFound(filter, next),
      items.length > 0 && h("footer", { key: "end" }, next || "The retained history starts here."));
  }

  container.replaceChildren(scroller);
  const loader = reloader(load, { signal, onError });
  const isLive = !filter.until;
  return {
    changed: () => isLive && loader.soon(),
    reload: () => isLive && loader.now(),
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
  return h("a.history-entry", { key: revision, ...props },
    h("span.history-origin",
      time && timestamp(time, (each) => CLOCK.format(new Date(each))),
      h("strong.truncate", author),
      h("span.history-number", `#${revision}`)),
    message && h("span.truncate", message),
    sample.map(({ key, type }) => h("span.history-key",
      h("span", { class: `history-${type}` }, type), h("span.truncate", spell(key)))),
    hidden > 0 && h("span.small.muted", `and ${isPartial ? "over " : ""}${formatCount(hidden)} more`));
}

function nothingFound({ name, text, type, until }, next) {
  if (!(name || text || type || until || next)) {
    const explanation = "Every write appears here, with its time and author, and can be undone.";
    return emptyState({ icon: "history", title: "No changes yet", text: explanation });
  }
  const where = next ? "None of the changes that were read" : "Nothing in the retained history";
  const explanation = `${where} matches the filters.`;
  return emptyState({ icon: "search", title: "No matching changes", text: explanation }, next);
}

function moveFocus(event) {
  const entries = [...event.currentTarget.querySelectorAll(".history-entry")];
  const index = entries.indexOf(event.target);
  const moves = { ArrowDown: index + 1, ArrowUp: index - 1, Home: 0, End: entries.length - 1 };
  if (index < 0 || !(event.key in moves)) return;
  event.preventDefault();
  entries[moves[event.key]]?.focus();
}
