// Bounds the load that a view's repeated search of the keys puts on a large store.

import { parseSpelling } from "./keys.js";

const SEARCH_REST = 20; // times the duration of a search
const MAX_REST_MS = 10_000; // so that one slow response does not hide new results for long

/**
 * Return a function of a spelled prefix and a signal, which resolves to the fields of
 * `find(prefix, signal)` and that `prefix`. After a search, it repeats the result for a while.
 */
export function restingSearch(find) {
  let search = null;
  return async (prefix, signal) => {
    const start = performance.now();
    if (search?.prefix !== prefix || start > search.restsUntil) {
      const found = await find(parseSpelling(prefix), signal);
      const end = performance.now();
      const restMs = Math.min(MAX_REST_MS, SEARCH_REST * (end - start));
      search = { ...found, prefix, restsUntil: end + restMs };
    }
    return search;
  };
}
