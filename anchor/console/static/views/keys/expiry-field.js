// The form field for a key's expiry. Its default never changes how the key expires.

import { field, input } from "../../components/controls.js";
import { InputError } from "../../components/dialog.js";
import { h } from "../../lib/dom.js";
import { describeEnds } from "./expiry.js";

const HINTS = { keep: "Saving starts the TTL again.", ttl: "Such as 90s, 15m or 24h." };

/**
 * Return an `element`, `read()` for the fields of a put, and `rebase(entry)` for another version of
 * the key. `entry` is null if the key does not exist.
 */
export function expiryField(entry) {
  const choice = h("select.input", { onchange: draw });
  const ttl = input({ "aria-label": "TTL", placeholder: "15m" });
  const hint = h("p.field-hint");
  let ends = null;

  function rebase(current) {
    const previous = ends;
    let selected = choice.value;
    ends = current?.ends ?? null;
    if (ends && (!selected || (selected === "never" && !previous))) selected = "keep";
    if (!ends && selected === "keep") {
      // There is nothing left to keep. Only the user can decide that the key becomes permanent.
      selected = current ? "never" : previous.session ? "" : "ttl";
      if (selected === "ttl") ttl.value = `${previous.ttl_seconds}s`;
    } else if (!choice.length) {
      selected ||= "never";
    }
    const option = (value, label) => h("option", { value }, label);
    choice.replaceChildren(...[
      !selected && option("", "Choose, because its session is gone"),
      ends && option("keep", `Keep: with ${describeEnds(ends)}`),
      option("never", "Never"),
      option("ttl", ends ? "After a new TTL" : "After a TTL"),
    ].filter(Boolean));
    choice.value = selected;
    draw();
  }

  function draw() {
    ttl.hidden = choice.value !== "ttl";
    const sessionHint = choice.value === "keep" ? "" : "The key leaves its session.";
    hint.textContent = ends?.session ? sessionHint : HINTS[choice.value] ?? "";
  }

  function read() {
    if (!choice.value) throw new InputError("Choose when the key expires.");
    if (choice.value === "ttl") return { ttl: ttl.value.replaceAll(" ", "") };
    return choice.value === "keep" ? { keep_ttl: true } : {};
  }

  rebase(entry);
  const element = h("div", h(".keys-expiry", field("Expires", choice), ttl), hint);
  return { element, read, rebase };
}
