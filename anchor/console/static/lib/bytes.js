// Keys and values are arbitrary bytes. These functions convert them for JSON, URLs and display.

const encoder = new TextEncoder();
const strictDecoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
const INVISIBLE = /[\p{Cc}\p{Zl}\p{Zp}\p{Bidi_Control}\u200b\ufeff]/gu;

/** Return the bytes of a JSON field, given its encoding field: "base64", or else UTF-8. */
export function toBytes(text, encoding = "utf-8") {
  if (text instanceof Uint8Array) return text;
  if (encoding !== "base64") return encoder.encode(text);
  return Uint8Array.from(atob(text), (character) => character.charCodeAt(0));
}

/** Return bytes as a string, or null if they are not UTF-8. */
export function toText(bytes) {
  try {
    return strictDecoder.decode(bytes);
  } catch {
    return null;
  }
}

/** Encode bytes as base64. */
export function toBase64(bytes) {
  return btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
}

/** Percent-encode a string or bytes for a path segment or a query. */
export function percentEncode(value) {
  return Array.from(toBytes(value), (byte) => {
    const character = String.fromCharCode(byte);
    return /[\w.~-]/.test(character) ? character : `%${hex(byte).toUpperCase()}`;
  }).join("");
}

/**
 * Return a key or name for display on one line. It takes the same arguments as `toBytes`.
 * Binary bytes, control characters and characters that reorder text are shown as escapes.
 */
export function printable(value, encoding = "utf-8") {
  const isText = typeof value === "string" && encoding !== "base64";
  const text = isText ? value : toText(toBytes(value, encoding));
  if (text !== null) return text.replace(INVISIBLE, (found) => escaped(found.charCodeAt(0)));
  return Array.from(toBytes(value, encoding), (byte) =>
    byte >= 0x20 && byte < 0x7f ? String.fromCharCode(byte) : escaped(byte),
  ).join("");
}

function escaped(code) {
  return code <= 0xff ? `\\x${hex(code)}` : `\\u${code.toString(16).padStart(4, "0")}`;
}

function hex(byte) {
  return byte.toString(16).padStart(2, "0");
}
