// Keys as byte strings, which have one character per byte and so compare as the store sorts them.
//
// People, and the console's URLs, spell a key as text in which \xNN stands for a byte. A backslash
// is itself unless it starts such an escape, so every key has a spelling and most need no escape.

import { toBytes, toText } from "./bytes.js";
import { href } from "./links.js";

const ESCAPE = /\\x([0-9a-fA-F]{2})/g;
const UTF8_SEQUENCE = /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}/;
const NOT_PLAIN = new RegExp(`\\\\(?=x[0-9a-fA-F]{2})|${UTF8_SEQUENCE.source}|[^ -~]`, "g");
const INVISIBLE = /[\p{Cc}\p{Zl}\p{Zp}\p{Bidi_Control}\u200b\ufeff]/u;
const OUTER_SPACES = /^\p{Zs}+|(?<!\p{Zs})\p{Zs}+(?=\/?$)/gu;
const CHUNK_BYTES = 8192;

/** Return bytes as a byte string. */
export function fromBytes(bytes) {
  let result = "";
  for (let start = 0; start < bytes.length; start += CHUNK_BYTES) {
    result += String.fromCharCode(...bytes.subarray(start, start + CHUNK_BYTES));
  }
  return result;
}

/** Return the bytes of a byte string. */
export function bytesOf(key) {
  const bytes = new Uint8Array(key.length);
  for (let index = 0; index < key.length; index++) bytes[index] = key.charCodeAt(index);
  return bytes;
}

/** Return the byte string of a JSON field, given its encoding field. */
export function fromJson(text, encoding) {
  if (encoding === "base64") return atob(text);
  return /[^\0-\x7f]/.test(text) ? fromBytes(toBytes(text)) : text;
}

/** Return the fields that name a key in a transaction, such as `put` and `key_encoding`. */
export function keyFields(name, key) {
  return { [name]: btoa(key), key_encoding: "base64" };
}

/** Return the spelling of a byte string. The characters in `kept` are not escaped. */
export function spell(key, kept = "") {
  const text = key.replace(NOT_PLAIN, (match) => {
    if (kept.includes(match)) return match;
    const character = match.length > 1 ? toText(bytesOf(match)) : null;
    if (character && !INVISIBLE.test(character)) return character;
    return match.replace(/./gs, (byte) => `\\x${byte.charCodeAt(0).toString(16).padStart(2, "0")}`);
  });
  // A space at either end of a name would be invisible.
  const escape = (spaces) => Array.from(toBytes(spaces), (byte) => `\\x${byte.toString(16)}`);
  return kept ? text : text.replace(OUTER_SPACES, (spaces) => escape(spaces).join(""));
}

/** Return the byte string that a text spells. */
export function parseSpelling(text) {
  return fromJson(text).replace(ESCAPE, (_, digits) => String.fromCharCode(parseInt(digits, 16)));
}

/** Return the URL of a key in the Keys view, given its JSON field and encoding field. */
export function keyHref(text, encoding) {
  return href("keys", { key: spell(fromJson(text, encoding)) });
}

/** Return the URL of a prefix in the Keys view, like `keyHref`. */
export function prefixHref(text, encoding) {
  return href("keys", { prefix: spell(fromJson(text, encoding)) });
}

/** Return a byte string as one word for bash or zsh. */
export function shellWord(key) {
  if (/^[\w/.:@%+,-]+$/.test(key)) return key;
  const text = spell(key, " ");
  if (text === toText(bytesOf(key))) return `'${text.replaceAll("'", "'\\''")}'`;
  return `$'${text.replace(/\\(?!x[0-9a-f]{2})|'/g, "\\$&")}'`;
}

/** Return the flag that sends a command to the node, or the proxy, that serves this console. */
export function endpointsFlag() {
  const root = new URL("../..", import.meta.url).href;
  return `--endpoints=${shellWord(root.replace(/\/$/, ""))}`;
}
