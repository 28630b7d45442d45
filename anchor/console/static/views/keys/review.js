// The step before a value is saved: its diff, and what the user must confirm.

import { button, checkbox } from "../../components/controls.js";
import { diffView } from "../../components/diff.js";
import { notice } from "../../components/display.js";
import { h, patch } from "../../lib/dom.js";
import { sentence } from "../../lib/format.js";
import { isEncrypted, isSame } from "../../lib/values.js";
import { checkSyntax, describeError } from "./syntax.js";

const PLAIN_TEXT = "The value is encrypted, but your text would be stored without encryption";

/**
 * Return an `element` that compares `bytes` with the `previous` value. Either may be null, and
 * `diff` can replace the comparison. Once the promise `checked` has resolved, the element has a
 * required checkbox for each question, which a double click cannot pass. `edit(position)` returns
 * to the editor, if there is one. A change that `isExposed` is not sent to the syntax check.
 */
export function reviewChange({ key, bytes, previous, isExposed, hasConflict, diff }, edit) {
  const consent = (label) => checkbox(label, { required: true });
  const overwrite = previous ? "Overwrite the stored value" : "Create the key again";
  const findings = h(".stack", h("p.muted", { role: "status" }, "Checking the syntax…"));
  const element = h("section.stack.keys-review", { "aria-label": "Review", tabindex: -1 },
    hasConflict && consent(bytes ? overwrite : "Delete the new version"),
    findings,
    diff ?? diffView(previous, bytes, ["Stored now", "After saving"]));

  function show({ error, warning, failure }) {
    const link = error && edit &&
      button(`Go to line ${error.line}`, { small: true, onclick: () => edit(error) });
    const problem = warning ? sentence(warning) : error && describeError(error);
    patch(findings,
      failure && notice("warn", `The syntax was not checked. ${sentence(failure.message)}`),
      problem && notice(warning ? "bad" : "warn", problem),
      problem && h(".row", warning && consent("Save it anyway"), h(".spacer"), link));
  }

  const result = isExposed ? { warning: PLAIN_TEXT } : checkSyntax({ key, bytes, previous });
  return { element, checked: Promise.resolve(result).then(show) };
}

/** Return whether `bytes`, edited from `initial`, are plain text in the place of a secret. */
export function exposesSecret(initial, previous, bytes) {
  // Text that was typed into ciphertext is plain text too, although the marker is still there.
  return isEncrypted(initial) ? !isSame(bytes, initial) : isEncrypted(previous);
}

/** Return the notice above the editor of an encrypted value. */
export function secretNotice() {
  return notice("info", "The console cannot decrypt or encrypt this value. To set a new secret, " +
    "use ", h("code", "anchor.pyz put KEY --recipient"), ".");
}

/** Let Ctrl+Enter submit a dialog's form. A held key must not skip the review. */
export function submitOnCtrlEnter(form) {
  form.addEventListener("keydown", (event) => {
    if (event.key !== "Enter" || !(event.ctrlKey || event.metaKey)) return;
    event.preventDefault();
    if (!event.repeat) form.requestSubmit();
  });
}
