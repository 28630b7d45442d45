// The change on which a rollout has failed, and the node's advice.

import { command, timestamp } from "../../components/display.js";
import { printable } from "../../lib/bytes.js";
import { h } from "../../lib/dom.js";
import { endpointsFlag, fromJson, shellWord } from "../../lib/keys.js";
import { href } from "../../lib/links.js";

const ESCAPED_BYTES = 0xdc00; // Python's lone surrogates stand for bytes that are not UTF-8.

/** Return the paragraphs and commands for a rollout of /rollouts, or none if it has not failed. */
export function failureParts({ change, steps }) {
  const advice = steps.map(({ text, command: each }) => {
    return h("div", h("p", text), each && command(commandLine(each)));
  });
  return change ? [describeChange(change), ...advice] : advice;
}

/** The last of several writes gets no link, because it may be innocent. */
function describeChange({ first, last }) {
  const { revision } = first;
  const link = h("a", { href: href("history", { revision }) }, `revision ${revision}`);
  if (revision === last.revision) return h("p", "The failed change is ", link, origin(first), ".");
  return h("p", "The failed change began with ", link, origin(first),
    `. It includes the later writes up to revision ${last.revision}`, origin(last), ".");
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
