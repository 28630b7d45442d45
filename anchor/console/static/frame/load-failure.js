// Explains why the console's modules did not load. It is no module itself: a browser sends its
// origin only for those, and behind a proxy the node may reject that origin.

addEventListener("error", async (event) => {
  if (event.target.type !== "module") return;
  const problem = await fetch(event.target.src, { method: "POST" }) // this sends the origin too
    .then((response) => response.json())
    .catch(() => ({}));
  const page = document.createElement("main");
  page.className = "login";
  page.setAttribute("role", "alert");
  page.textContent = problem.code === "foreign_page"
    ? `The node does not know this address. Start it with --allow-origin ${location.origin}`
    : "The console did not load. Check the node and any proxy before it, and reload this page.";
  document.getElementById("app").replaceChildren(page);
}, true);
