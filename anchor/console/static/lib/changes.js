// Reports which keys change, so that a view can reload what it shows.
//
// A watch sends every value, which under heavy writes is more than a tab should receive, and it
// covers only one prefix. In both cases the names are polled from the history instead.

import { ApiError, getJson, isAbort, streamJson } from "./api.js";
import { fromJson } from "./keys.js";
import { keepStreaming, sleep } from "./schedule.js";

const POLL_MS = 1000;
const POLL_LIMIT = 200;
const MAX_WATCH_BYTES = 128 << 10; // per POLL_MS
const EVENT_BYTES = 200;
const [MIN_REST_MS, MAX_REST_MS, RETRY_MS] = [250, 10_000, 2000];

/**
 * Call `onChange(keys)` after changes to the keys that the user may read, until the signal is
 * aborted. `keys` is null if any key may have changed, as after every reconnection.
 */
export function followChanges(user, { signal, onChange }) {
  keepStreaming(async (roundSignal) => {
    let { revision } = await getJson("/revision", { signal: roundSignal });
    let scope = watchScope(user);
    onChange(null);
    for (;;) {
      try {
        if (scope) revision = await watchWhileQuiet(scope, revision, roundSignal, onChange);
      } catch (error) {
        if (error.status !== 403) throw error;
        scope = null; // the grant was revoked
      }
      if (revision === null) return;
      revision = await pollWhileBusy(revision, roundSignal, onChange);
    }
  }, { signal });
}

/**
 * Run `task()` now, and again on `now()` or `soon()`, one run at a time. `soon()` first rests four
 * times as long as the last run took, which bounds the load that a busy store causes.
 * An ApiError goes to `onError`, and the task is repeated unless the request itself was at fault.
 */
export function reloader(task, { signal, onError }) {
  let [due, urgent] = [null, null];
  (async () => {
    await null; // the task may use the returned object
    while (!signal.aborted) {
      [due, urgent] = [new AbortController(), new AbortController()];
      const start = performance.now();
      let restMs = MIN_REST_MS;
      try {
        await task();
        restMs = Math.min(MAX_REST_MS, Math.max(restMs, 4 * (performance.now() - start)));
      } catch (error) {
        if (isAbort(error)) return;
        if (!(error instanceof ApiError)) throw error;
        onError(error);
        restMs = RETRY_MS;
        if (error.isTransient) due.abort();
      }
      await sleep(restMs, AbortSignal.any([signal, urgent.signal]));
      await sleep(Infinity, AbortSignal.any([signal, urgent.signal, due.signal]));
    }
  })();
  return { soon: () => due?.abort(), now: () => urgent?.abort() };
}

function watchScope(user) {
  if (user.mayReadPrefix("")) return {};
  if (user.readable.length !== 1) return null;
  const [{ bytes, isPrefix }] = user.readable;
  return { [isPrefix ? "prefix" : "key"]: bytes };
}

/** Return the last revision that was received completely, or null if the watch has ended. */
async function watchWhileQuiet(scope, since, signal, onChange) {
  let [revision, bytes, countedSince] = [since, 0, performance.now()];
  for await (const events of streamJson("GET", "/watch", { query: { ...scope, since }, signal })) {
    if (events.at(-1).error) break;
    if (performance.now() - countedSince > POLL_MS) [bytes, countedSince] = [0, performance.now()];
    for (const event of events) {
      bytes += EVENT_BYTES + (event.key?.length ?? 0) + (event.value?.length ?? 0);
      if (!event.more) revision = event.revision;
    }
    report(events.filter((event) => event.type), onChange);
    if (bytes > MAX_WATCH_BYTES) return revision;
  }
  return null;
}

async function pollWhileBusy(since, signal, onChange) {
  for (;;) {
    await sleep(POLL_MS, signal);
    const query = { since, readable: true, order: "desc", limit: POLL_LIMIT };
    const page = await getJson("/history", { query, signal });
    since = page.until;
    if (page.next !== null) onChange(null);
    else if (page.changes.length) report(page.changes, onChange);
    else return since;
  }
}

function report(changes, onChange) {
  if (changes.length) onChange(changes.map((change) => fromJson(change.key, change.key_encoding)));
}
