// Turns successive responses of /cluster into the figures of the charts.

const KEPT_MS = 5 * 60_000;
const MIN_GAP_MS = 1000;
/** Samples that are further apart are not connected: the tab was hidden, or the node was down. */
export const MAX_GAP_MS = 5000;

/**
 * @typedef {object} Sample
 * @property {number} time
 * @property {string|null} leader
 * @property {number|null} reads Per second, of all members together. Likewise `writes`.
 * @property {number|null} readP50 Milliseconds, of the slowest member. Likewise `readP99`,
 *     `writeP50` and `writeP99`.
 * @property {Map<string, {reads: number, writes: number}>} rates Per second, by member.
 */

/** The samples of the last five minutes. */
export class Samples {
  /** @type {Sample[]} */
  all = [];
  #statuses = new Map();

  get last() {
    return this.all.at(-1);
  }

  /** Add a sample for a response that arrived at `time`, if one is due or the leader changed. */
  add(cluster, time) {
    const statuses = cluster.members.map((member) => member.status).filter(Boolean);
    const elapsedMs = time - this.last?.time;
    if (elapsedMs >= 0 && elapsedMs < MIN_GAP_MS && cluster.leader_id === this.last.leader) return;
    const rates = new Map();
    for (const status of elapsedMs > 0 && elapsedMs <= MAX_GAP_MS ? statuses : []) {
      const before = this.#statuses.get(status.node_id);
      if (!before || status.uptime_seconds < before.uptime_seconds) continue; // it has restarted
      const rate = (name) =>
        Math.max(0, (1000 * (status.requests[name] - before.requests[name])) / elapsedMs);
      rates.set(status.node_id, { reads: rate("reads"), writes: rate("writes") });
    }
    const total = (name) =>
      rates.size ? [...rates.values()].reduce((sum, each) => sum + each[name], 0) : null;
    const slowest = (name, percentile) => {
      const values = statuses.map((status) => status.requests[name]?.[percentile]);
      return values.some(Number.isFinite) ? Math.max(...values.filter(Number.isFinite)) : null;
    };
    this.#statuses = new Map(statuses.map((status) => [status.node_id, status]));
    this.all = this.all.filter((sample) => sample.time > time - KEPT_MS && sample.time < time);
    this.all.push({
      time,
      leader: cluster.leader_id,
      rates,
      reads: total("reads"),
      writes: total("writes"),
      readP50: slowest("read_ms", "p50"),
      readP99: slowest("read_ms", "p99"),
      writeP50: slowest("write_ms", "p50"),
      writeP99: slowest("write_ms", "p99"),
    });
  }
}
