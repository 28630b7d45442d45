// Applies the chosen theme before the first paint. It is no module, because those are deferred.

try {
  document.documentElement.dataset.theme = localStorage.getItem("anchor.theme") ?? "";
} catch {
  // Storage is forbidden, so the system's theme applies.
}
