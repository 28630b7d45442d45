// The form for a user's permissions.

import { button, checkbox, input } from "../../components/controls.js";
import { InputError } from "../../components/dialog.js";
import { h } from "../../lib/dom.js";
import { parseSpelling, spell } from "../../lib/keys.js";
import { FLAGS, NO_PERMISSIONS, grantsOf, rulesOf } from "./grants.js";

// "All keys" is a kind of its own, so that an empty field never grants everything.
const KINDS = { prefix: "Prefix", key: "Key", all: "All keys" };
const PLACEHOLDERS = { prefix: "app/", key: "app/config", all: "" };
const NEW_RULE = { name: "", isPrefix: true, read: true, isNew: true };
const STRAY_SPACE = /(^|\/)\s|\s(\/|$)/;
const HINT = "Write does not include Read. The console, locks and conditional writes need both.";

/**
 * Return the form's `element`, and a function `value` that returns its permissions in the format
 * of the API. That throws an InputError if a rule is invalid.
 */
export function permissionsEditor(permissions) {
  const readers = new Map(); // by row
  const list = h(".access-rules");

  function addRule(rule) {
    const { row, read } = ruleEditor(rule, () => {
      readers.delete(row);
      row.remove();
      list.dispatchEvent(new Event("input", { bubbles: true })); // the dialog is now unsaved
      add.focus();
    });
    readers.set(row, read);
    list.append(row);
    return row;
  }

  const onclick = () => addRule(NEW_RULE).querySelector("input").focus();
  const add = button("Add a rule", { icon: "plus", small: true, onclick });
  (permissions === NO_PERMISSIONS ? [NEW_RULE] : rulesOf(permissions)).forEach(addRule);
  const hint = h("p.field-hint", HINT);
  const keys = h("fieldset.access-group", h("legend.field-label", "Keys"), list, add, hint);

  const flags = Object.entries(FLAGS).map(([name, { label, hint }]) => {
    const control = checkbox(label, { name, checked: Boolean(permissions[name]) });
    return h(".access-flag", control, h("p.field-hint", hint));
  });
  const cluster = h("fieldset.access-group", h("legend.field-label", "Cluster"), flags);
  const { admin, state, compact } = cluster.elements;
  const showAdmin = () => [keys, state, compact].forEach((each) => (each.disabled = admin.checked));
  admin.addEventListener("change", showAdmin);
  showAdmin();

  const value = () => ({
    ...grantsOf([...readers.values()].map((read) => read()).filter(Boolean)),
    ...Object.fromEntries([admin, state, compact].map(({ name, checked }) => [name, checked])),
  });
  return { element: [keys, cluster], value };
}

function ruleEditor(rule, onRemove) {
  const original = spell(rule.name);
  const options = Object.entries(KINDS).map(([value, label]) => h("option", { value }, label));
  const kind = h("select.input", { "aria-label": "Kind of rule", onchange: showKind }, options);
  kind.value = !rule.isPrefix ? "key" : rule.name || rule.isNew ? "prefix" : "all";
  const name = input({ class: "mono", "aria-label": "Key or prefix", value: original });
  const reads = checkbox("Read", { checked: Boolean(rule.read) });
  const writes = checkbox("Write", { checked: Boolean(rule.write) });
  const look = { kind: "ghost", icon: "close", iconOnly: true };
  const remove = button("Remove the rule", { ...look, onclick: onRemove });

  function showKind() {
    name.disabled = kind.value === "all";
    name.placeholder = PLACEHOLDERS[kind.value];
    if (name.disabled) name.value = "";
  }

  function reject(control, message) {
    control.focus();
    throw new InputError(message);
  }

  /** Return the rule, or null for a blank row of an administrator, which cannot be edited. */
  function read() {
    const text = name.value;
    if (!text && kind.value !== "all") {
      if (name.matches(":disabled")) return null;
      reject(name, `a rule has no ${kind.value}: enter one, choose All keys, or remove the rule`);
    }
    if (text.includes("*") && text !== original) {
      reject(name, `there are no wildcards: remove the * from ${text}, or write a real * as \\x2a`);
    }
    if (STRAY_SPACE.test(text) && text !== original) {
      reject(name, `remove the stray space from “${text}”, or write a real space as \\x20`);
    }
    const modes = { read: reads.control.checked, write: writes.control.checked };
    if (!modes.read && !modes.write) {
      reject(reads.control, `choose Read or Write for ${text || "all keys"}, or remove the rule`);
    }
    return { name: parseSpelling(text), isPrefix: kind.value !== "key", ...modes };
  }

  showKind();
  const row = h(".access-rule", { role: "group", "aria-label": "Rule" });
  row.append(kind, name, h(".access-modes", reads, writes), remove);
  return { row, read };
}
