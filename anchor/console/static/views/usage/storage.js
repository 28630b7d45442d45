// What the files of the node take on its disk.

import { card } from "../../components/display.js";
import { h } from "../../lib/dom.js";
import { formatBytes, plural } from "../../lib/format.js";
import { stackedBar, swatch } from "./parts.js";

const PARTS = [
  ["state_bytes", "State", "keys and history, compressed", 1],
  ["log_bytes", "Raft log", "includes the newest data", 2],
  ["snapshot_bytes", "Snapshots", "beyond the state's files", 3],
  ["other_bytes", "Other", "mostly a reserve", 6],
];

/** Return the card for the field `storage` of GET /du. */
export function storageCard(storage) {
  const parts = PARTS.map(([field, name, hint, series]) => {
    const [value, colour] = [storage[field], `var(--series-${series})`];
    return { name, hint, value, colour, text: `${name} ${formatBytes(value)}` };
  });
  const revisions = `${plural(storage.history_revisions, "revision")}, uncompressed`;
  const quota = `of ${formatBytes(storage.quota_bytes)}`;
  return card(
    {
      key: "storage",
      title: `Storage of ${storage.node_id}`,
      subtitle: `${formatBytes(storage.disk_bytes)} used, ${formatBytes(storage.free_bytes)} free`,
    },
    stackedBar(parts),
    h("dl.usage-storage", parts.map(line)),
    h(
      "dl.usage-storage.usage-separate",
      line({ name: "History", hint: revisions, value: storage.history_bytes }),
      storage.quota_bytes > 0 &&
        line({ name: "Quota used", hint: quota, value: storage.quota_used_bytes }),
    ),
  );
}

function line({ name, hint, value, colour }) {
  const term = h("dt", colour && swatch(colour), name, " ", h("span.muted.small", hint));
  return [term, h("dd", formatBytes(value))];
}
