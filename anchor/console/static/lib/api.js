// The client of the node's HTTP API. It adds the token, and turns every failure into an ApiError.

import { percentEncode } from "./bytes.js";

const ROOT = new URL("../..", import.meta.url).href; // a proxy may add a path prefix
const TIMEOUT_MS = 30_000;
let token = "";

/** Dispatches "suspect" when a failure suggests that the node is down or the token is invalid. */
export const apiEvents = new EventTarget();

/** A failed request. `status` is 0 and `code` is "unreachable" if there was no full response. */
export class ApiError extends Error {
  constructor(status, problem, headers = new Headers()) {
    super(problem.detail ?? `the node responded with status ${status}`);
    this.status = status;
    this.code = problem.code ?? "unknown";
    // What a write did. Without the field, a proxy or the network failed, maybe after the write.
    this.effect = problem.effect ?? (status === 0 || status >= 500 ? "unknown" : "none");
    this.problem = problem;
    this.headers = headers;
  }

  /** Whether the same request may succeed later. */
  get isTransient() {
    return [0, 408, 429].includes(this.status) || this.status >= 500;
  }
}

/** Set the token for all further requests. */
export function setToken(value) {
  token = value;
}

/** Resolve to the id of the token in use, or null without one or without the Web Crypto API. */
export async function currentTokenId() {
  if (!token || !crypto.subtle) return null;
  const hash = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(token));
  const start = new Uint8Array(hash, 0, 6);
  return Array.from(start, (byte) => byte.toString(16).padStart(2, "0")).join("");
}

/** Return whether an error only reports that the caller aborted the request. */
export function isAbort(error) {
  return error?.name === "AbortError";
}

/**
 * Send a request, and return the `Response` if its status is 2xx or 304.
 *
 * @param {string} method
 * @param {string} path An encoded path such as "/kv/a%2Fb".
 * @param {object} [options]
 * @param {object} [options.query] Strings, numbers or bytes. Null and undefined are omitted.
 * @param {*} [options.json] A body to send as JSON, instead of `options.body`.
 * @param {AbortSignal} [options.signal] Rejects the call with an AbortError.
 * @param {number} [options.timeoutMs] The limit for the whole response, or 0 for none.
 * @throws {ApiError}
 */
export async function request(method, path, options = {}) {
  const { query = {}, json, signal, timeoutMs = TIMEOUT_MS } = options;
  const headers = new Headers(options.headers);
  if (token && !headers.has("Authorization")) headers.set("Authorization", `Bearer ${token}`);
  if (json !== undefined) headers.set("Content-Type", "application/json");
  const body = json === undefined ? options.body : JSON.stringify(json);
  const signals = [signal, timeoutMs && AbortSignal.timeout(timeoutMs)].filter(Boolean);
  const init = { method, headers, body, cache: "no-store", signal: AbortSignal.any(signals) };
  const url = ROOT + path.slice(1) + queryString(query);
  const response = await overNetwork(fetch(url, init), signal);
  if (response.ok || response.status === 304) return response;
  const fromProxy = { detail: `a proxy in front of the node responded with ${response.status}` };
  const problem = await response.json().catch(() => fromProxy);
  signal?.throwIfAborted();
  const isSuspect = response.status === 401 || problem === fromProxy;
  if (isSuspect) apiEvents.dispatchEvent(new Event("suspect"));
  throw new ApiError(response.status, problem, response.headers);
}

/** Send a request like `request`, and return the response's JSON document. */
export async function requestJson(method, path, options = {}) {
  const headers = { Accept: "application/json", ...options.headers };
  const response = await request(method, path, { ...options, headers });
  return overNetwork(response.json(), options.signal);
}

/** Return the JSON document of a GET request. The options are those of `request`. */
export function getJson(path, options) {
  return requestJson("GET", path, options);
}

/** Yield the documents of an NDJSON response as they arrive, in one array per received chunk. */
export async function* streamJson(method, path, options = {}) {
  const response = await request(method, path, { timeoutMs: 0, ...options });
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let partial = "";
  try {
    for (;;) {
      const { done, value } = await overNetwork(reader.read(), options.signal);
      if (done) return;
      const lines = value.split("\n");
      lines[0] = partial + lines[0];
      partial = lines.pop();
      const documents = lines.filter((line) => line.trim()).map((line) => JSON.parse(line));
      if (documents.length) yield documents;
    }
  } finally {
    reader.cancel().catch(() => {}); // a stream that has failed is already closed
  }
}

async function overNetwork(promise, signal) {
  try {
    const result = await promise;
    signal?.throwIfAborted();
    return result;
  } catch (error) {
    signal?.throwIfAborted();
    apiEvents.dispatchEvent(new Event("suspect"));
    const reason = error.name === "TimeoutError" ? "did not respond in time" : "is unreachable";
    throw new ApiError(0, { code: "unreachable", detail: `the node ${reason}` });
  }
}

function queryString(query) {
  const pairs = Object.entries(query)
    .filter(([, value]) => value !== null && value !== undefined)
    .map(([name, value]) => `${name}=${percentEncode(value)}`);
  return pairs.length ? `?${pairs.join("&")}` : "";
}
