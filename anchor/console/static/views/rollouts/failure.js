// The change on which a rollout has failed, and the node's advice.

import { command, timestamp } from "../../components/display.js";
import { printable } from "../../lib/bytes.js";
import { h } from "../../lib/dom.js";
import { endpointsFlag, fromJson, shellWord, spell } from "../../lib/keys.js";
import { href } from "../../lib/links.js";

const ESCAPED_BYTES = 0xdc00; // Python's lone surrogates stand for bytes that are not UTF-8.

/** Return the paragraphs and commands for a rollout of /rollouts, or none if it has not failed. */
export function failureParts({ change, steps }) {
  const advice = steps.map(({ text, command: each }) => {
    return h("div", h("p", text), each && command(commandLine(each)));
  });
  return change ? [describeChange(change), ...advice] : advice;
}

/** Link each write, because the first may be as innocent as the last. */
function describeChange({ last, writes, truncated, prefixes }) {
  if (writes.length < 2) return h("p", "The failed change is ", writeLink(last), ".");
  const earlier = truncated ? prefixes.map((each) => earlierLink(each, writes[0])) : [];
  const items = [...earlier, ...writes.map(writeLink)].map((each) => h("li", each));
  const heading = "Any write since the failed host's last good keys may be the cause:";
  return h("div", h("p", heading), h("ul", items));
}

function writeLink(write) {
  const { revision } = write;
  return [h("a", { href: href("history", { revision }) }, `revision ${revision}`), origin(write)];
}

function earlierLink(prefix, { revision }) {
  const name = spell(byteString(prefix.replace(/\0$/, "")));
  const filter = { [prefix.endsWith("\0") ? "key" : "prefix"]: name, until: revision - 1 };
  return h("a", { href: href("history", filter) }, `earlier writes of ${name}`);
}

function origin({ time, author, message }) {
  const rest = `${author ? `, by ${author}` : ""}${message ? `: ${message}` : ""}`;
  return time && h("span.muted", " (", timestamp(time), printable(rest), ")");
}

function commandLine({ words, redirection }) {
  const quoted = words.map((word) => shellWord(byteString(word)));
  const end = words.includes("--") ? words.indexOf("--") : words.length;
  return ["anchor.pyz", ...quoted.toSpliced(end, 0, endpointsFlag()), redirection].join(" ").trim();
}

function byteString(word) {
  return Array.from(word, (character) => {
    if (character.isWellFormed()) return fromJson(character);
    return String.fromCharCode(character.charCodeAt(0) - ESCAPED_BYTES);
  }).join("");
}
