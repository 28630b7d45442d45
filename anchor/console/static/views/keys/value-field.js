// The form field for a value, in one of the notations of notation.js.

import { button, segmented } from "../../components/controls.js";
import { InputError } from "../../components/dialog.js";
import { h, patch } from "../../lib/dom.js";
import { formatBytes } from "../../lib/format.js";
import { indentJson, inspectValue, jsonError } from "../../lib/values.js";
import { NOTATIONS, bestDraft, fromDraft, toDraft } from "./notation.js";

const MAX_VALUE_BYTES = 3 << 20; // the highest --max-value-bytes
const BAD_HEX = "Write each byte as two hexadecimal digits, such as 0a ff.";
const NOT_TEXT = "Text cannot hold this value, which is binary or has mixed line endings.";
const HINTS = {
  escaped: "\\xNN is one byte, such as \\x0d for a carriage return.",
  hex: "Two hexadecimal digits are one byte.",
};

/** Return an `element` that edits these bytes, and `read()`, which may throw an InputError. */
export function valueField(initial, { autofocus }) {
  const [toolbar, hint] = [h(".row"), h("p.field-hint", { "aria-live": "polite" })];
  const area = h("textarea.input.mono", {
    id: "keys-value",
    rows: 12,
    autofocus,
    spellcheck: "false",
    autocapitalize: "off",
    oninput: () => draw(),
  });
  const picker = h("input", { type: "file", hidden: true, onchange: upload });
  const wasJson = inspectValue(initial).kind === "json";
  let draft;

  function setDraft(next) {
    draft = next;
    area.value = next.text;
    area.setSelectionRange(0, 0);
    draw();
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
    else draw(bytes ? NOT_TEXT : BAD_HEX);
  }

  async function upload() {
    const [file] = picker.files;
    picker.value = "";
    if (!file) return;
    if (file.size > MAX_VALUE_BYTES) {
      draw(`The file has ${formatBytes(file.size)}, which is more than any value may have.`);
      return;
    }
    const content = await file.arrayBuffer().catch(() => null);
    if (content) setDraft(bestDraft(new Uint8Array(content)));
    else draw("The file could not be read.");
  }

  function draw(problem) {
    const isJson = draft.notation === "text" && /^\s*[{[]/.test(area.value);
    const error = draft.notation === "text" && (isJson || wasJson) ? jsonError(area.value) : null;
    const indent = () => setDraft({ ...draft, text: indentJson(area.value) });
    const small = { kind: "ghost", small: true };
    patch(toolbar, h("label.field-label", { for: area.id }, "Value"), h(".spacer"),
      isJson && !error && button("Indent JSON", { ...small, key: "indent", onclick: indent }),
      button("Load a file", { ...small, onclick: () => picker.click() }),
      segmented("Notation", NOTATIONS, draft.notation, convert));
    const warning = problem ?? (wasJson && error && `This is no longer valid JSON: ${error}`);
    const advice = draft.usesCrlf ? "Lines are saved with CRLF endings." : HINTS[draft.notation];
    patch(hint, warning ? h("span.keys-problem", warning) : advice);
  }

  setDraft(bestDraft(initial));
  return { element: h(".field.keys-value-field", toolbar, area, hint, picker), read };
}
