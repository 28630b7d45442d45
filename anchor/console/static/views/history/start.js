// Says where the history begins if older changes are gone, and where to find them.

import { getJson } from "../../lib/api.js";
import { formatTime } from "../../lib/format.js";

/** Return the sentences, or "" if the history is complete. */
export async function describeStart(user, signal) {
  const { oldest_revision: revision, oldest_time: time } = await getJson("/revision", { signal });
  if (revision <= 1) return "";
  const start = time ? `revision ${revision} (${formatTime(time)})` : `revision ${revision}`;
  const text = `The history begins at ${start}. The cluster no longer has older changes.`;
  const hasArchive = user.seesState && (await getJson("/status", { signal })).archive;
  const advice = "The archive may have them: run anchor.pyz log --archive LOCATION.";
  return hasArchive ? `${text} ${advice}` : text;
}
