// Shows a value as JSON, text or a hex dump. A large one is shown in growing parts.

import { button, copyButton, segmented } from "../../components/controls.js";
import { badge } from "../../components/display.js";
import { h, patch } from "../../lib/dom.js";
import { spell } from "../../lib/keys.js";
import { hexDump, inspectValue, isEncrypted, jsonParts, toHex } from "../../lib/values.js";

const FIRST_CHARACTERS = 32 << 10; // only these are highlighted
const CHARACTERS_PER_HEX_BYTE = 5;
const GROWTH = 4;
const DOWNLOAD_MS = 60_000;
const WHITESPACE = { " ": "a space", "\t": "a tab", "\n": "a newline", "\r\n": "CRLF" };
const NARROW = matchMedia("(max-width: 1100px)"); // has room for 8 bytes per line, not 16

/** Return an `element`, and `show(bytes)` to fill it. The chosen format survives new values. */
export function valueView(key, signal) {
  const toolbar = h(".keys-toolbar");
  const content = h("pre", { "aria-label": "Value", role: "group" });
  const more = button("Show more", { small: true, onclick: () => draw(GROWTH) });
  let [bytes, kind, text] = [];
  let chosen = null;
  let limit = FIRST_CHARACTERS;

  function draw(growth = 1) {
    limit *= growth;
    const formats = {
      ...(kind === "json" && { json: "JSON" }),
      ...(text !== null && { text: "Text" }),
      binary: "Hex",
    };
    const format = chosen in formats ? chosen : kind;
    const choose = (value) => {
      [chosen, limit] = [value, FIRST_CHARACTERS];
      draw();
    };
    const [nodes, isCut] = RENDERERS[format]({ bytes, text }, limit);
    const options = { kind: "ghost", icon: "download", iconOnly: true, small: true };
    patch(toolbar, segmented("Format", formats, format, choose),
      isEncrypted(bytes) && badge("Encrypted", "info"),
      h("span.small.muted", describeWhitespace(text ?? "")), h(".spacer"),
      copyButton(text ?? toHex(bytes), "Copy the value"),
      button("Download the value", { ...options, onclick: () => download(key, bytes) }));
    content.className = `keys-${format}`;
    patch(content, bytes.length ? nodes : h("em.muted", "The value is empty."));
    more.hidden = !isCut;
  }

  NARROW.addEventListener("change", () => bytes && draw(), { signal });
  return {
    element: h(".keys-value", toolbar, h(".keys-content", { tabindex: 0 }, content, more)),
    show(value) {
      bytes = value;
      ({ kind, text } = inspectValue(value));
      draw();
    },
  };
}

/** Each returns the nodes for about `limit` characters, and whether the value has more. */
const RENDERERS = {
  text({ text }, limit) {
    const mark = (spaces) => spaces && h("span.keys-space", spaces);
    const [leading, inner, trailing] = splitWhitespace(text);
    const isCut = text.length > limit;
    const shown = inner.slice(0, Math.max(0, limit - leading.length));
    return [[mark(leading.slice(0, limit)), shown, !isCut && mark(trailing)], isCut];
  },
  binary({ bytes }, limit) {
    const width = NARROW.matches ? 8 : 16;
    const count = width * Math.ceil(limit / CHARACTERS_PER_HEX_BYTE / width);
    return [hexDump(bytes.subarray(0, count), width).join(""), bytes.length > count];
  },
  json({ text }, limit) {
    const nodes = [];
    let [length, rest] = [0, ""];
    for (const [kind, whole] of jsonParts(text)) {
      const part = whole.slice(0, limit - length);
      if (length >= FIRST_CHARACTERS) rest += part;
      else nodes.push(kind === "plain" ? part : h("span", { class: `json-${kind}` }, part));
      length += whole.length;
      if (length > limit) break;
    }
    return [[nodes, rest], length > limit];
  },
};

function splitWhitespace(text) {
  const start = text.length - text.trimStart().length;
  const end = Math.max(start, text.trimEnd().length);
  return [text.slice(0, start), text.slice(start, end), text.slice(end)];
}

/** Return a sentence about the whitespace around a text, which is otherwise easy to miss. */
export function describeWhitespace(text) {
  const [leading, , trailing] = splitWhitespace(text);
  const name = (spaces) => WHITESPACE[spaces] ??
    (/^ +$/.test(spaces) ? `${spaces.length} spaces` : `${spaces.length} whitespace characters`);
  return [leading && `Starts with ${name(leading)}.`, trailing && `Ends with ${name(trailing)}.`]
    .filter(Boolean).join(" ");
}

function download(key, bytes) {
  // The type keeps a browser from showing the value as a page in the console's origin.
  const url = URL.createObjectURL(new Blob([bytes], { type: "application/octet-stream" }));
  h("a", { href: url, download: spell(key).split("/").at(-1) || "value" }).click();
  setTimeout(() => URL.revokeObjectURL(url), DOWNLOAD_MS);
}
