// Recognizes and formats values. JSON is never parsed into numbers, which would round them.

import { toBytes, toText } from "./bytes.js";

const CONTROL = /[\0-\x08\x0b\x0c\x0e-\x1a\x1c-\x1f\x7f]/;
const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s{}[\],:"]+/g;
const ENCRYPTED_START = toBytes("anchor-age-v1:YWdlLWVuY3J5cHRpb24ub3JnL3Yx");
const MAX_INDENT = 32;
const HEX = Array.from({ length: 256 }, (_, byte) => byte.toString(16).padStart(2, "0"));

/** Return the kind of a value ("json", "text" or "binary"), and its text if it is UTF-8. */
export function inspectValue(bytes) {
  const text = toText(bytes);
  if (text === null || CONTROL.test(text)) return { kind: "binary", text };
  return { kind: /^\s*[{[]/.test(text) && jsonError(text) === null ? "json" : "text", text };
}

/** Return whether a value, which may be null, starts with the marker and age's header. */
export function isEncrypted(bytes) {
  return ENCRYPTED_START.every((byte, index) => byte === bytes?.[index]);
}

/** Return why a text is not JSON, or null if it is. */
export function jsonError(text) {
  try {
    JSON.parse(text);
    return null;
  } catch (error) {
    return error.message;
  }
}

/** Yield `[kind, text]` for the parts of valid JSON, indented. Only white space changes. */
export function* jsonParts(text) {
  const tokens = text.match(JSON_TOKEN);
  let depth = 0;
  const newline = () => `\n${"  ".repeat(Math.min(depth, MAX_INDENT))}`;
  for (let index = 0; index < tokens.length; index++) {
    const [token, next] = [tokens[index], tokens[index + 1]];
    if (token === "{" || token === "[") {
      const isEmpty = next === "}" || next === "]";
      if (isEmpty) index++;
      else depth++;
      yield ["plain", token + (isEmpty ? next : newline())];
    } else if (token === "}" || token === "]") {
      depth--;
      yield ["plain", newline() + token];
    } else if (token === ",") yield ["plain", token + newline()];
    else if (token === ":") yield ["plain", ": "];
    else if (token[0] === '"') yield [next === ":" ? "name" : "string", token];
    else yield ["literal", token];
  }
}

/** Return valid JSON with indentation. */
export function indentJson(text) {
  return Array.from(jsonParts(text), ([, part]) => part).join("");
}

/** Return bytes as pairs of hexadecimal digits, separated by spaces. */
export function toHex(bytes) {
  return Array.from(bytes, (byte) => HEX[byte]).join(" ");
}

/** Return the lines of a hex dump with offsets and text, `width` bytes each. */
export function hexDump(bytes, width = 16) {
  const lines = [];
  for (let offset = 0; offset < bytes.length; offset += width) {
    const row = bytes.subarray(offset, offset + width);
    const text = String.fromCharCode(...row).replace(/[^ -~]/g, ".");
    const position = offset.toString(16).padStart(6, "0");
    lines.push(`${position}  ${toHex(row).padEnd(3 * width)} ${text}\n`);
  }
  return lines;
}

/** Return whether two values have the same bytes. */
export function isSame(left, right) {
  if (left === right) return true;
  return left.length === right.length && left.every((byte, index) => byte === right[index]);
}
