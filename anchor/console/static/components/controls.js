// Buttons and form controls.

import { h } from "../lib/dom.js";
import { icon } from "./icon.js";
import { toast } from "./toast.js";

/**
 * Return a button. Further options become its props, such as `onclick` and `disabled`.
 *
 * @param {string} label
 * @param {object} [options]
 * @param {"primary"|"danger"|"ghost"} [options.kind]
 * @param {string} [options.icon]
 * @param {boolean} [options.iconOnly] Shows the label only as a tooltip and to screen readers.
 * @param {boolean} [options.small]
 */
export function button(label, { kind, icon: name, iconOnly, small, ...props } = {}) {
  const classes = [kind, small && "small", iconOnly && "icon-only", props.class].flat();
  const naming = iconOnly ? { "aria-label": label, title: label } : {};
  return h(
    "button.button",
    { type: "button", ...naming, ...props, class: classes },
    name && icon(name),
    !iconOnly && label,
  );
}

/** Return a button that copies text to the clipboard. */
export function copyButton(text, label = "Copy") {
  const onclick = async (event) => {
    if (await copy(text, event.currentTarget)) toast("Copied.");
    else toast("The browser refused to copy. Select the text instead.", { tone: "bad" });
  };
  return button(label, { kind: "ghost", icon: "copy", iconOnly: true, small: true, onclick });
}

async function copy(text, control) {
  if (navigator.clipboard) return navigator.clipboard.writeText(text).then(() => true, () => false);
  // Without TLS, the clipboard API exists only on localhost.
  const source = h("textarea.visually-hidden", { value: text });
  control.after(source);
  source.select();
  const isCopied = document.execCommand("copy");
  source.remove();
  control.focus();
  return isCopied;
}

/** Return a text input with these props. */
export function input(props = {}) {
  const defaults = { type: "text", autocomplete: "off", autocapitalize: "off" };
  return h("input.input", { ...defaults, spellcheck: "false", ...props });
}

/** Return a search input with an icon. The label is also its placeholder. */
export function searchInput(label, props = {}) {
  const control = input({ type: "search", "aria-label": label, placeholder: label, ...props });
  return h(".search", icon("search"), control);
}

/** Return a control with a label above it and an optional hint below it. */
export function field(label, control, hint) {
  const labelled = h("label", h("span.field-label", label), control);
  return h(".field", labelled, hint && h("p.field-hint", hint));
}

/** Return a labelled checkbox with these props. */
export function checkbox(label, props = {}) {
  return h("label.checkbox", h("input", { type: "checkbox", ...props }), label);
}

/** Return a row of buttons of which one is selected. `choices` maps values to labels. */
export function segmented(label, choices, selected, onSelect) {
  const buttons = Object.entries(choices).map(([value, text]) => {
    const props = { "aria-pressed": value === selected, onclick: () => onSelect(value) };
    return h("button", { type: "button", ...props }, text);
  });
  return h(".segmented", { role: "group", "aria-label": label }, buttons);
}
