// The Cluster view.

import { emptyState } from "../../components/states.js";

/** Show the view in `root`. */
export function mount(root) {
  root.append(emptyState({ title: "Nothing to show" }));
}
