// The review of one Change (saving.js): its diff, its conflict, and what the user must confirm.

import { button, checkbox } from "../../components/controls.js";
import { diffView } from "../../components/diff.js";
import { badge, notice } from "../../components/display.js";
import { ApiError } from "../../lib/api.js";
import { commonEnds } from "../../lib/diff.js";
import { h, patch } from "../../lib/dom.js";
import { sentence } from "../../lib/format.js";
import { fromBytes, spell } from "../../lib/keys.js";
import { isEncrypted, isSame } from "../../lib/values.js";
import { describeEnds } from "./expiry.js";
import { readChange } from "./requests.js";
import { checkSyntax, describeError } from "./syntax.js";

const PLAIN_TEXT = "The value is encrypted, but your text would be stored without encryption";
const MAX_SHARED_BYTES = 80; // Two encryptions share only the marker and the start of the header.

/**
 * Return the `element` for a Change. Once the promise `checked` has resolved, it has a required
 * checkbox for each question. `edit(change, position)` and `drop(change)` are optional.
 */
export function reviewChange(change, { edit, drop }) {
  const { key, base, bytes, initial } = change;
  const previous = base?.bytes ?? null;
  const overwrite = previous ? "Overwrite the stored value" : "Create the key again";
  const action = !bytes ? ["Remove", "bad"] : base ? ["Change", "info"] : ["Add", "good"];
  // Without an editor, this is a copy. Its diff would claim that the secret changes.
  const diff = isEncrypted(bytes) && !edit
    ? copiedSecret(base)
    : diffView(previous, bytes, ["Stored now", "After saving"]);
  const findings = h(".stack", h("p.muted", { role: "status" }, "Checking the syntax…"));
  const element = h("section.keys-change", { "aria-label": spell(key) },
    h(".row", badge(...action), h("h3.mono.wrap", spell(key)), h(".spacer"), hasConflict(change) &&
      drop && button("Drop my change", { small: true, onclick: () => drop(change) })),
    hasConflict(change) && [
      conflictView(change),
      checkbox(bytes ? overwrite : "Delete the new version", { required: true }),
    ],
    h("section.stack", { "aria-label": "Review" }, findings, diff));

  function show({ error, warning, failure }) {
    const link = error && edit &&
      button(`Go to line ${error.line}`, { small: true, onclick: () => edit(change, error) });
    patch(findings,
      failure && notice("warn", `The syntax was not checked. ${sentence(failure.message)}`),
      warning ? consentTo(sentence(warning)) : error && notice("warn", describeError(error)),
      link && h("div", link));
  }

  // Text that may be a password is not sent to the syntax check.
  const isExposed = bytes && exposesSecret(initial, previous, bytes);
  const result = isExposed ? { warning: PLAIN_TEXT } : checkSyntax({ key, bytes, previous });
  return { element, checked: Promise.resolve(result).then(show) };
}

/** Return a warning with a required checkbox, which a double click cannot pass. */
export function consentTo(warning) {
  return [notice("bad", warning), checkbox("Save it anyway", { required: true })];
}

/** Return whether another client has changed the key since the user saw it. */
export function hasConflict({ seen }) {
  return seen !== undefined;
}

/** Return the elements that show the other client's change, with its author and message. */
export function conflictView({ key, seen, base }) {
  const [author, message] = [h("span"), h("span")];
  readChange(key, base?.mod_revision).then((other) => {
    author.textContent = other?.author ? ` by ${other.author}` : "";
    message.textContent = other?.message ? ` Message: “${other.message}”` : "";
  }, (error) => error instanceof ApiError || reportError(error));
  const verb = !base ? "deleted" : seen ? "changed" : "last written";
  const revision = base ? ` at revision ${base.mod_revision}` : "";
  const expires = (entry) => (entry?.ends ? `with ${describeEnds(entry.ends)}` : "never");
  const expiry = base && expires(base) !== expires(seen) && ` It now expires ${expires(base)}.`;
  return [
    notice("warn", `This key was ${verb}`, author, `${revision}.`, expiry, message),
    diffView(seen?.bytes ?? null, base?.bytes ?? null, ["You saw", "Stored now"]),
  ];
}

function copiedSecret(base) {
  return notice("warn", `This secret is copied as it is${base ? ", over the stored value" : ""}. ` +
    "The target's recipients may differ, and its programs may be unable to decrypt it.");
}

/** Return whether `bytes`, edited from `initial`, are plain text in the place of a secret. */
function exposesSecret(initial, previous, bytes) {
  if (!isEncrypted(initial) && !isEncrypted(previous)) return false;
  if (isEncrypted(initial) && isSame(bytes, initial)) return false;
  // Text that was typed into ciphertext is plain text too, although the marker is still there.
  const [, base64] = fromBytes(bytes).match(/^[\w-]+:([A-Za-z0-9+/]+={0,2})\s*$/) ?? [];
  const isCiphertext = isEncrypted(bytes) && base64?.length % 4 === 0;
  const [head, tail] = commonEnds(initial, bytes);
  return !isCiphertext || head + tail > MAX_SHARED_BYTES;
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
