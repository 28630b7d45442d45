// The choice between the light theme, the dark theme and that of the operating system.

import { icon } from "../components/icon.js";
import { h } from "../lib/dom.js";
import { writeItem } from "./storage.js";

const THEMES = [
  ["", "System theme", "monitor"],
  ["light", "Light theme", "sun"],
  ["dark", "Dark theme", "moon"],
];

/** Return the buttons that select a theme. `onChange` should render them again. */
export function themeSwitch(onChange) {
  const root = document.documentElement;
  const buttons = THEMES.map(([theme, label, symbol]) => {
    const onclick = () => {
      root.dataset.theme = theme;
      writeItem("localStorage", "anchor.theme", theme);
      onChange();
    };
    const naming = { "aria-label": label, title: label };
    const isChosen = (root.dataset.theme ?? "") === theme;
    return h("button", { ...naming, "aria-pressed": isChosen, onclick }, icon(symbol));
  });
  return h(".segmented.theme-switch", { role: "group", "aria-label": "Theme" }, buttons);
}
