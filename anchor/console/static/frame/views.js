// The views in the order of the navigation, and who may see each.

const readsKeys = (user) => user.readable.length > 0;

export const VIEWS = [
  { name: "cluster", title: "Cluster", icon: "cluster", isAllowed: (user) => user.seesState },
  { name: "keys", title: "Keys", icon: "key", isAllowed: readsKeys },
  { name: "history", title: "History", icon: "history", isAllowed: readsKeys },
  { name: "locks", title: "Locks", heading: "Locks and jobs", icon: "lock",
    isAllowed: () => true },
  { name: "services", title: "Services", icon: "service", isAllowed: readsKeys },
  { name: "rollouts", title: "Rollouts", icon: "rollout", isAllowed: readsKeys },
  { name: "usage", title: "Usage", icon: "usage",
    isAllowed: (user) => user.seesState || readsKeys(user) },
  { name: "access", title: "Access", icon: "shield",
    isAllowed: (user) => user.managesUsers || !user.isSecure },
];

const modules = new Map();

/** Return a promise of a view's module. */
export function loadView(name) {
  if (!modules.has(name)) modules.set(name, import(`../views/${name}/index.js`));
  return modules.get(name);
}

/** Load all views, so that they still open while the node is down. */
export function preloadViews() {
  return Promise.allSettled(VIEWS.map(({ name }) => loadView(name)));
}
