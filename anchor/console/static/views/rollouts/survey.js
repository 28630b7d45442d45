// Derives each host's state with regard to the current keys, as `survey` in
// anchor/cli/commands/configure/rollout.py does for the `rollout` subcommand.

/**
 * Return the hosts in order, including those that died during a change.
 * `digests` maps each prefix to its current digest, or to null if that is unknown.
 */
export function survey({ statuses, failures }, digests) {
  const isCurrent = ({ prefixes }) => Object.entries(prefixes).every(([prefix, digest]) => {
    return (digests.get(prefix) ?? digest) === digest;
  });
  const hosts = new Map();
  for (const status of statuses) {
    const isReleased = status.attempt && !failures.some(({ id }) => id === status.attempt);
    const isStale = isReleased || !isCurrent(status);
    hosts.set(status.host, isStale ? { ...status, state: "waiting" } : status);
  }
  const stopped = [...hosts.values()].filter(({ state }) => ["held", "failed"].includes(state));
  for (const failure of failures) {
    const { id, host, good, error } = failure;
    const known = hosts.get(host) ?? { host, revision: good };
    const applies = isCurrent(failure) || stopped.some(({ attempt }) => attempt === id);
    if (known.state !== "failed" && applies) hosts.set(host, { ...known, state: "failed", error });
  }
  return [...hosts.keys()].sort().map((host) => hosts.get(host));
}
