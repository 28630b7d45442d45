// Formats numbers, sizes and times in the units that the command line uses.

const MISSING = "–";
const BYTE_UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
const TIME_UNITS = [["d", 86_400], ["h", 3600], ["min", 60], ["s", 1]];
const whole = new Intl.NumberFormat("en-US", { maximumFractionDigits: 0 });
const compact = new Intl.NumberFormat("en-US", { notation: "compact", maximumFractionDigits: 1 });

/** Format a count: "1,234,567". Every format shows a dash for a missing value. */
export function formatCount(count) {
  return Number.isFinite(count) ? whole.format(count) : MISSING;
}

/** Format a number briefly: "0.5", "12", "1.2K". */
export function formatCompact(number) {
  return Number.isFinite(number) ? compact.format(number) : MISSING;
}

/** Format a count with its noun: "1 key", "2,000 keys". */
export function plural(count, noun, nouns = `${noun}s`) {
  return `${formatCount(count)} ${count === 1 ? noun : nouns}`;
}

/** Format a size: "833 B", "1.5 MiB". */
export function formatBytes(bytes) {
  if (!Number.isFinite(bytes)) return MISSING;
  let power = 0;
  while (bytes >= 1023.95 * 1024 ** power && power < BYTE_UNITS.length - 1) power++;
  return `${(bytes / 1024 ** power).toFixed(power ? 1 : 0)} ${BYTE_UNITS[power]}`;
}

/** Format a latency: "0.42 ms", "3.1 ms", "120 ms", "1.5 s". */
export function formatMs(milliseconds) {
  if (!Number.isFinite(milliseconds)) return MISSING;
  if (milliseconds >= 999.5) return `${(milliseconds / 1000).toFixed(1)} s`;
  const digits = milliseconds >= 10 || milliseconds === 0 ? 0 : milliseconds >= 1 ? 1 : 2;
  return `${milliseconds.toFixed(digits)} ms`;
}

/** Format seconds with at most two units: "45 s", "3 min 20 s", "2 d 4 h". */
export function formatDuration(seconds) {
  if (!Number.isFinite(seconds)) return MISSING;
  const total = Math.max(0, Math.round(seconds));
  const index = TIME_UNITS.findIndex(([, size]) => total >= size);
  if (index < 0) return "0 s";
  const [[unit, size], [smallUnit, smallSize] = []] = TIME_UNITS.slice(index);
  const rest = smallUnit ? Math.floor((total % size) / smallSize) : 0;
  return `${Math.floor(total / size)} ${unit}${rest ? ` ${rest} ${smallUnit}` : ""}`;
}

/** Format the age of a time (ISO text, a Date or milliseconds): "just now", "3 min ago". */
export function formatAgo(time) {
  const seconds = (Date.now() - new Date(time ?? NaN)) / 1000;
  if (Number.isNaN(seconds)) return MISSING;
  const [unit, size] = TIME_UNITS.find(([, each]) => seconds >= each) ?? [];
  return seconds < 5 ? "just now" : `${Math.floor(seconds / size)} ${unit} ago`;
}

/** Format a time in the local zone: "14:03:27" today, otherwise "2025-03-01 14:03:27". */
export function formatTime(time) {
  const date = new Date(time ?? NaN);
  if (Number.isNaN(date.getTime())) return MISSING;
  const pad = (number) => String(number).padStart(2, "0");
  const clock = [date.getHours(), date.getMinutes(), date.getSeconds()].map(pad).join(":");
  if (date.toDateString() === new Date().toDateString()) return clock;
  return `${date.getFullYear()}-${pad(date.getMonth() + 1)}-${pad(date.getDate())} ${clock}`;
}

/** Turn a message of the API into a sentence, with a capital letter and a full stop. */
export function sentence(message) {
  // A first word such as "node1" or "--secure" is a name, and keeps its spelling.
  const text = message.replace(/^[a-z](?=[a-z]*[ ,])/, (letter) => letter.toUpperCase());
  return /[.!?]$/.test(text) ? text : `${text}.`;
}
