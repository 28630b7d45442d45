// The History view: a timeline of revisions, beside what the selected one changed.
//
// Its parameters are `revision`, and the filters `key` or `prefix`, `text`, `type`, `until`,
// `expiring` and `rollouts`. `older` is the revision at which a later page starts.

import { button } from "../../components/controls.js";
import { emptyState } from "../../components/states.js";
import { followChanges } from "../../lib/changes.js";
import { h, patch } from "../../lib/dom.js";
import { slot } from "../../lib/slot.js";
import { filterBar, parseFilter } from "./filters.js";
import { showRevision } from "./revision-pane.js";
import { showTimeline } from "./timeline.js";

/** Show the view in `root`. */
export function mount(root, context) {
  const { user, signal } = context;
  const list = h("section.card.history-timeline", { "aria-label": "Timeline" });
  const detail = h("section.card.history-detail", { "aria-label": "Revision" });
  const [timeline, pane] = [slot(signal), slot(signal)];
  const filters = filterBar((changes) =>
    go({ ...changes, revision: "", older: "" }, { replace: true }));

  function go(changes, options) {
    context.setParams(changes, options);
    if (!signal.aborted) show();
  }

  function show() {
    const { params } = context;
    const filter = parseFilter(params);
    const revision = Number(params.get("revision")?.match(/^\d+$/)) || null;
    const navigate = (changes) => {
      go(changes);
      filters.show(context.params);
    };
    const hadFocus = root.contains(document.activeElement) && document.activeElement;
    root.classList.toggle("has-revision", revision !== null);
    timeline.fill(JSON.stringify(filter), (partSignal) =>
      showTimeline(list, filter, { user, params, navigate, signal: partSignal }));
    timeline.part.select(revision);
    pane.fill(JSON.stringify([revision, filter.scope]), (partSignal) => {
      if (revision === null) return showNothing(detail);
      const onUndo = () => timeline.part.reload();
      return showRevision(detail, revision, filter, { user, navigate, onUndo, signal: partSignal });
    });
    // At phone width the two panes replace each other, and the focus follows.
    if (hadFocus && !hadFocus.checkVisibility({ visibilityProperty: true })) {
      (revision === null ? list : detail).querySelector(".history-back, [tabindex='0']")?.focus();
    }
    const pause = () => navigate({ until: timeline.part.newestRevision() });
    patch(context.actions, filter.until
      ? button("Follow live", { icon: "play", onclick: () => navigate({ until: "", older: "" }) })
      : button("Pause", { icon: "clock", onclick: pause }));
  }

  function restore() {
    filters.show(context.params);
    show();
  }

  root.classList.add("fill");
  root.append(filters.element, h(".history-panes", list, detail));
  context.onParams(restore);
  restore();
  followChanges(user, { signal, onChange: () => timeline.part.changed() });
}

function showNothing(detail) {
  const text = "Select a revision to see what it changed, to undo it, or to restore a value.";
  detail.replaceChildren(emptyState({ icon: "history", title: "No revision is selected", text }));
}
