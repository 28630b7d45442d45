// Short messages that report the result of an action.

import { h } from "../lib/dom.js";
import { icon } from "./icon.js";

const MAX_TOASTS = 3;

/** Show a message for a few seconds. The tone is "good" or "bad". */
export function toast(message, { tone = "good" } = {}) {
  const region = document.getElementById("toasts");
  const symbol = h("span.tone-icon", icon(tone === "good" ? "pass" : "fail"));
  const element = h(".toast", { class: `tone-${tone}` }, symbol, h("span", message));
  region.append(element);
  if (region.childElementCount > MAX_TOASTS) region.firstElementChild.remove();
  setTimeout(() => element.remove(), tone === "good" ? 4000 : 10_000);
}
