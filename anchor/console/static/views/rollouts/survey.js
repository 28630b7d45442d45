// Combines the recorded states of a rollout, as `host_states` in anchor/conventions/rollouts.py
// does. It reads no configuration: a record is out of date once a host reports later keys.
// tests/console/test_shared_rules.py runs both against the same cases.

/** Return whether the rollout has failed on a host. */
export function isObstacle({ state, attempt }) {
  return state === "failed" || (state === "broken" && Boolean(attempt));
}

/**
 * Return the hosts in order, including those that died during a change. `change` is the revision
 * on which a host has failed, or 0.
 */
export function survey({ statuses, failures }) {
  const failureOf = ({ attempt }) => failures.find(({ id }) => id === attempt);
  const running = new Map();
  for (const status of statuses) {
    const isReleased = status.attempt && !failureOf(status);
    const isBehind = statuses.some((each) => each.version > status.version && differ(each, status));
    const state = status.state === "broken" ? "broken" : "waiting";
    running.set(status.host, isReleased || isBehind ? { ...status, state, attempt: "" } : status);
  }
  const stopping = new Set([...running.values()].map(({ attempt }) => attempt));
  const hosts = new Map(running);
  for (const failure of failures) {
    const { id, host, error, process, changed } = failure;
    const known = hosts.get(host) ?? { host, revision: 0 };
    if (isObstacle(known) || (running.has(host) && process)) continue;
    if (stopping.has(id) || (changed.length && !statuses.some((each) => differ(each, failure)))) {
      hosts.set(host, { ...known, state: "failed", error, attempt: id });
    }
  }
  return [...hosts.keys()].sort().map((name) => {
    const host = hosts.get(name);
    return { ...host, change: isObstacle(host) ? failedChange(host, failureOf(host)) : 0 };
  });
}

function differ(first, second) {
  return Object.entries(first.prefixes).some(([prefix, digest]) => {
    return Object.hasOwn(second.prefixes, prefix) && second.prefixes[prefix] !== digest;
  });
}

/** A new template or command changes no key. Keys that cannot be rendered leave no `failure`. */
function failedChange({ version, revision }, failure) {
  if (failure) return failure.changed.length ? failure.version : 0;
  return version === revision ? 0 : version;
}
