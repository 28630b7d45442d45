// The form field for a value, in one of the notations of notation.js.

import { button, segmented } from "../../components/controls.js";
import { InputError } from "../../components/dialog.js";
import { h, patch } from "../../lib/dom.js";
import { formatBytes } from "../../lib/format.js";
import { indentJson, inspectValue, jsonError } from "../../lib/values.js";
import { codeArea } from "./code-area.js";
import { NOTATIONS, bestDraft, fromDraft, toDraft } from "./notation.js";
import { checkSyntax, describeError } from "./syntax.js";

const TYPING_MS = 400;
const MAX_VALUE_BYTES = 3 << 20; // the highest --max-value-bytes
const BAD_HEX = "Write each byte as two hexadecimal digits, such as 0a ff.";
const NOT_TEXT = "Text cannot hold this value, which is binary or has mixed line endings.";
const HINTS = {
  escaped: "\\xNN is one byte, such as \\x0d for a carriage return.",
  hex: "Two hexadecimal digits are one byte.",
};

/**
 * Return an `element` that edits these bytes, `read()`, which may throw an InputError,
 * `focus(position)`, and `checkSoon()` for when the result of `currentKey()` has changed.
 * While `isSecret()`, the text is not sent to the node's syntax check.
 */
export function valueField(initial, { autofocus, currentKey, isSecret }) {
  const toolbar = h(".row");
  const hint = h("p.field-hint.row", { id: "keys-hint", "aria-live": "polite" });
  const code =
    codeArea({ id: "keys-value", "aria-describedby": hint.id, autofocus, oninput: checkSoon });
  const { area } = code;
  const picker = h("input", { type: "file", hidden: true, onchange: upload });
  const wasJson = inspectValue(initial).kind === "json";
  let draft;
  let syntaxError = null;
  let problem = null; // why the last conversion or upload failed
  let rejectedLength = Infinity; // of a text that was too large for the node to check
  let latestTimer;

  function setDraft(next) {
    [draft, syntaxError] = [next, null];
    code.setText(next.text);
    checkSoon();
    draw();
  }

  function checkSoon() {
    problem = null;
    const isObsolete = () => timer !== latestTimer || !area.isConnected;
    const timer = setTimeout(async () => {
      if (isObsolete()) return;
      const { length } = area.value;
      const isCheckable = draft.notation !== "hex" && length > 0 && length < rejectedLength;
      const { error, failure } = isCheckable && !isSecret()
        ? await checkSyntax({ key: currentKey(), bytes: read() }, isObsolete)
        : {};
      if (failure?.status === 413) rejectedLength = length;
      if (isObsolete()) return;
      syntaxError = error;
      draw();
    }, TYPING_MS);
    latestTimer = timer;
  }

  function focus(position) {
    if (position && draft.notation !== "hex") code.moveTo(position);
    else area.focus();
  }

  function read() {
    const bytes = fromDraft({ ...draft, text: area.value });
    if (bytes === null) throw new InputError(BAD_HEX);
    return bytes;
  }

  function convert(notation) {
    const bytes = fromDraft({ ...draft, text: area.value });
    const next = bytes && toDraft(bytes, notation);
    if (next) setDraft(next);
    else report(bytes ? NOT_TEXT : BAD_HEX);
  }

  async function upload() {
    const [file] = picker.files;
    picker.value = "";
    if (!file) return;
    if (file.size > MAX_VALUE_BYTES) {
      report(`The file has ${formatBytes(file.size)}, which is more than any value may have.`);
      return;
    }
    const content = await file.arrayBuffer().catch(() => null);
    if (content) setDraft(bestDraft(new Uint8Array(content)));
    else report("The file could not be read.");
  }

  function indent() {
    if (jsonError(area.value)) return;
    setDraft({ ...draft, text: indentJson(area.value) });
    area.dispatchEvent(new Event("input", { bubbles: true })); // the dialog is now unsaved
  }

  function report(text) {
    problem = text;
    draw();
  }

  function draw() {
    const isJson = draft.notation === "text" && /^\s*[{[]/.test(area.value);
    const error = draft.notation === "text" && (isJson || wasJson) ? jsonError(area.value) : null;
    const small = { kind: "ghost", small: true };
    patch(toolbar, h("label.field-label", { for: area.id }, "Value"), h(".spacer"),
      isJson && !error && button("Indent JSON", { ...small, key: "indent", onclick: indent }),
      button("Load a file", { ...small, onclick: () => picker.click() }),
      segmented("Notation", NOTATIONS, draft.notation, convert));
    const warning = problem || (syntaxError && describeError(syntaxError)) ||
      (wasJson && error && `This is no longer valid JSON: ${error}`);
    const kept = [draft.usesCrlf && "CRLF line endings", draft.hasBom && "a byte order mark"]
      .filter(Boolean).join(" and ");
    const advice = kept ? `The value is saved with ${kept}.` : HINTS[draft.notation];
    patch(hint, warning ? h("span.keys-problem", warning) : advice, syntaxError &&
      button(`Go to line ${syntaxError.line}`, { small: true, onclick: () => focus(syntaxError) }));
    code.mark(syntaxError?.line);
  }

  setDraft(bestDraft(initial));
  const element = h(".field.keys-value-field", toolbar, code.element, hint, picker);
  return { element, read, focus, checkSoon };
}
