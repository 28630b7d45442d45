// Recognizes the permanent keys that anchor's own programs write. An entry has the JSON `value`.

export const INSTANCE_STATE = /^instance-states\/.*\/(record|standby|maintenance)$/s;

/** Return whether a key is the record of a schedule, a rollout or an instance's state. */
export function isRecord(key, entry) {
  return isSchedule(key, entry) || isRolloutRecord(key, entry) || INSTANCE_STATE.test(key);
}

/** An earlier record of a schedule would let a scheduled time run again. */
export function isSchedule(key, entry) {
  if (!key.endsWith(".ticks")) return false;
  try {
    return Array.isArray(JSON.parse(entry.value).claimed);
  } catch {
    return false;
  }
}

/** A revived attempt would stop a rollout, and a deleted failure would let a bad change spread. */
export function isRolloutRecord(key, entry) {
  if (!/\/(attempts|proven)\/[^/]+$/.test(key)) return false; // The others are on sessions.
  try {
    const { prefixes, revision, content } = JSON.parse(entry.value);
    return Boolean(prefixes) && Number.isInteger(revision) && typeof content === "string";
  } catch {
    return false;
  }
}
