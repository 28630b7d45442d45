// The URLs of views. They are fragments, so no key in them reaches a server's or a proxy's log.

/** Return the URL of a view, such as "#/keys?key=app/port". Empty parameters are omitted. */
export function href(view, params = {}) {
  const given = Object.entries(params).filter(([, value]) => (value ?? "") !== "");
  const query = new URLSearchParams(given).toString().replaceAll("%2F", "/");
  return `#/${view}${query && `?${query}`}`;
}

/** Return the view's name and parameters in the current URL. */
export function currentRoute() {
  const [, name, query] = location.hash.match(/^#?\/?([^?]*)\??(.*)$/s);
  return { name, params: new URLSearchParams(query) };
}

/** Return the URL of the current view on another member, or null if its address is malformed. */
export function consoleUrl(address) {
  const isAddress = /^(\[[\da-f:.]+\]|[\w.-]+):\d+$/i.test(address);
  return isAddress ? `${location.protocol}//${address}/ui/${location.hash}` : null;
}
