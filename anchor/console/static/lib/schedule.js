// Repeats work while the tab is visible, until a signal is aborted.

import { ApiError, isAbort } from "./api.js";

const RECONNECT_MS = 1000;

/**
 * Run `task(signal)` now, and again `intervalMs` after each run has ended. A hidden tab pauses.
 *
 * An ApiError goes to `onError` and does not stop the polling. With an interval of `Infinity`, the
 * task runs again only on `refresh()`, which also aborts a run that is in progress.
 *
 * @returns {{refresh: function(): void}}
 */
export function poll(task, { intervalMs, signal, onError }) {
  let round = new AbortController();
  (async () => {
    while (await visible(signal)) {
      round = new AbortController();
      const roundSignal = AbortSignal.any([signal, round.signal]);
      const error = await attempt(task, roundSignal, onError);
      const isOutage = error?.isTransient && error.status !== 500;
      await sleep(isOutage ? Math.min(intervalMs, 2 * RECONNECT_MS) : intervalMs, roundSignal);
    }
  })();
  return { refresh: () => round.abort() };
}

/**
 * Keep a stream open: run `task(signal)`, and run it again a second after it has ended or failed.
 * The task's signal is aborted while the tab is hidden, which frees the connection for other tabs.
 */
export function keepStreaming(task, { signal, onError }) {
  const { refresh } = poll(task, { intervalMs: RECONNECT_MS, signal, onError });
  document.addEventListener("visibilitychange", () => document.hidden && refresh(), { signal });
  return { refresh };
}

/** Wait for some time, or until the signal is aborted. */
export function sleep(milliseconds, signal) {
  return new Promise((resolve) => {
    const timer = Number.isFinite(milliseconds) ? setTimeout(finish, milliseconds) : undefined;
    function finish() {
      clearTimeout(timer);
      signal?.removeEventListener("abort", finish);
      resolve();
    }
    if (signal?.aborted) finish();
    else signal?.addEventListener("abort", finish);
  });
}

async function attempt(task, signal, onError) {
  try {
    await task(signal);
    return null;
  } catch (error) {
    if (error instanceof ApiError) onError?.(error);
    else if (!isAbort(error)) reportError(error);
    return error;
  }
}

/** Wait until the tab is visible. Return false if the signal was aborted. */
async function visible(signal) {
  while (document.hidden && !signal.aborted) {
    const changed = new AbortController();
    const either = AbortSignal.any([signal, changed.signal]);
    document.addEventListener("visibilitychange", () => changed.abort(), { signal: either });
    await sleep(Infinity, either);
  }
  return !signal.aborted;
}
