// The settings and the lock of shop.py from Node.js 26, over HTTP and without packages.
//
//   ANCHOR_ENDPOINTS=host1:8001,host2:8001,host3:8001 ANCHOR_CA=ca.crt \
//     ANCHOR_TOKEN_FILE=shop.token node shop.mjs
//
// `anchor.pyz help languages` explains the steps. Omit the last two variables without TLS.
import { readFileSync } from "node:fs";
import { hostname } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";
import tls from "node:tls";

const SILENCE_MS = 3000; // A node that sends nothing for this long may be frozen or cut off.
const TTL_MS = 15_000;

const { ANCHOR_ENDPOINTS = "localhost:8001", ANCHOR_CA, ANCHOR_TOKEN_FILE } = process.env;
const endpoints = ANCHOR_ENDPOINTS.split(",").map((each) =>
  each.includes("://") ? each : `${ANCHOR_CA ? "https" : "http"}://${each}`,
);
if (ANCHOR_CA) {
  tls.setDefaultCACertificates([...tls.getCACertificates(), readFileSync(ANCHOR_CA, "utf8")]);
}

/** An error that another node would repeat, such as a missing permission. */
class Rejected extends Error {}

/** Calls `attempt` with one node after another, until it succeeds or `signal` aborts. */
async function withFailover(attempt, signal) {
  for (;;) {
    const node = endpoints[0];
    try {
      return await attempt(node);
    } catch (error) {
      signal?.throwIfAborted();
      if (error instanceof Rejected) throw error;
      console.error(`${node}: ${error.cause?.message ?? error.message}`);
      if (node === endpoints[0]) endpoints.push(endpoints.shift());
      await sleep(200);
    }
  }
}

/** Sends a request, and returns a successful response. */
async function send(node, path, query, options) {
  const headers = { Accept: "application/json" };
  if (ANCHOR_TOKEN_FILE) {
    headers.Authorization = `Bearer ${readFileSync(ANCHOR_TOKEN_FILE, "utf8").trim()}`;
  }
  const search = Object.entries(query)
    .filter(([, value]) => value !== undefined)
    .map(([name, value]) => `${name}=${encodeURIComponent(value)}`);
  const response = await fetch(`${node}${path}?${search.join("&")}`, {
    headers,
    signal: AbortSignal.timeout(SILENCE_MS),
    ...options,
  });
  if (response.ok) return response;
  const { code, detail } = await response.json();
  const mayPass = response.status >= 500 || ["removed", "compacted"].includes(code);
  throw new (mayPass ? Error : Rejected)(`${path}: ${detail}`);
}

/** Yields the JSON lines of a stream. A healthy node sends one at least every 2 s. */
async function* stream(node, path, query, stop) {
  const silent = new AbortController();
  const timer = setTimeout(() => silent.abort(new Error("the node is silent")), 2000 + SILENCE_MS);
  try {
    const signal = AbortSignal.any([stop, silent.signal]);
    const { body, status } = await send(node, path, query, { signal });
    if (status === 204) yield { state: "holding" }; // from /locks/wait, if there is no need to wait
    let rest = "";
    for await (const text of body?.pipeThrough(new TextDecoderStream()) ?? []) {
      timer.refresh();
      const lines = (rest + text).split("\n");
      rest = lines.pop();
      for (const line of lines.map((each) => JSON.parse(each))) {
        if (line.error) throw new Error(`${path}: ${JSON.stringify(line.error)}`);
        yield line;
      }
    }
  } finally {
    clearTimeout(timer);
  }
}

/** Reads the prefixes at one revision. A later prefix overrides an earlier one. */
async function read(node, prefixes) {
  const keys = new Map();
  let revision;
  for (const prefix of prefixes) {
    let after;
    do {
      const response = await send(node, "/kv", { prefix, values: true, revision, after });
      revision ??= response.headers.get("X-Revision");
      const page = await response.json();
      for (const { key, value, encoding } of page.entries) {
        keys.set(key.slice(prefix.length), Buffer.from(value, encoding).toString());
      }
      after = page.next;
    } while (after);
  }
  return { keys, revision };
}

/** Returns once a key below one of the prefixes has changed after the revision. */
async function nextChange(node, prefixes, since) {
  const done = new AbortController();
  const watch = async (prefix) => {
    for await (const line of stream(node, "/watch", { prefix, since }, done.signal)) {
      if ("key" in line) return;
    }
    throw new Error("the watch has ended");
  };
  await Promise.race(prefixes.map(watch)).finally(() => done.abort());
}

/** Yields a Map of the names below the prefixes, at the start and after each change. */
export async function* follow(prefixes) {
  let revision;
  for (;;) {
    const state = await withFailover(async (node) => {
      const since = revision;
      revision = undefined; // After a failure, read again: the history may no longer have it.
      if (since) await nextChange(node, prefixes, since);
      return read(node, prefixes);
    });
    revision = state.revision;
    yield state.keys;
  }
}

/** Runs `work(token, signal)` under a lock. If the lock is lost, aborts `signal` and throws. */
export async function withLock(name, work) {
  const ended = new AbortController();
  const { signal } = ended;
  const lose = (cause) => ended.abort(new Error(`the lock ${name} was lost`, { cause }));
  const call = (method, path, query = {}, body) =>
    withFailover(async (node) => (await send(node, path, query, { method, body })).text(), signal);

  const ttl = JSON.stringify({ ttl_seconds: TTL_MS / 1000 });
  const { session } = JSON.parse(await call("POST", "/sessions", {}, ttl));
  const key = `${name}/${session.slice(0, 16)}`;
  const readToken = async () => JSON.parse(await call("GET", "/kv/", { key })).create_revision;
  let deadline;
  try {
    await call("PUT", "/kv/", { key, session }, hostname());
    const token = await readToken();

    // The holder gives up well before the cluster lets its session expire.
    const renew = async () => {
      const trustedUntil = performance.now() + (TTL_MS * 2) / 3;
      await call("POST", `/sessions/${session}/keepalive`);
      if ((await readToken()) !== token) throw new Error("its key was replaced");
      signal.throwIfAborted();
      clearTimeout(deadline);
      deadline = setTimeout(lose, trustedUntil - performance.now(), "no renewal succeeded");
    };
    const keepRenewing = async () => {
      for (;;) await sleep(TTL_MS / 5, null, { signal }).then(renew);
    };
    keepRenewing().catch(lose);

    // The status 200 only opens the stream. Its lines say when the lock is ours.
    await withFailover(async (node) => {
      for await (const { state } of stream(node, "/locks/wait", { key }, signal)) {
        if (state === "holding") return;
        if (state === "gone") lose("its key was deleted");
      }
      throw new Error("the wait has ended early");
    }, signal);

    await renew().catch(lose);
    signal.throwIfAborted();
    const result = await work(token, signal);
    await renew().catch(lose); // confirms that the lock was held throughout
    signal.throwIfAborted();
    return result;
  } finally {
    ended.abort();
    clearTimeout(deadline);
    const release = (node) => send(node, `/sessions/${session}`, {}, { method: "DELETE" });
    await withFailover(release, AbortSignal.timeout(SILENCE_MS)).catch(() => {}); // or it expires
  }
}

if (import.meta.main) {
  await withLock("shop/migration", async (token) => console.log(`migrating with token ${token}`));

  let settings;
  for await (const keys of follow(["common/", "prod/shop/"])) {
    const pool = Number(keys.get("db/pool"));
    if (Number.isInteger(pool) && pool > 0) {
      settings = { greeting: keys.get("greeting") ?? "hello", pool };
      console.log(JSON.stringify(settings));
    } else if (settings) {
      console.error("db/pool is not a positive integer; keeping the last good settings");
    } else {
      throw new Error("db/pool is not a positive integer");
    }
  }
}
