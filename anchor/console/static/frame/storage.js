// Web storage, which a browser's settings may forbid. The console then works without it.

/** Return a stored item, or null. `area` is "localStorage" or "sessionStorage". */
export function readItem(area, name) {
  try {
    return window[area].getItem(name);
  } catch {
    return null;
  }
}

/** Store an item, or remove it if the value is empty. */
export function writeItem(area, name, value) {
  try {
    if (value) window[area].setItem(name, value);
    else window[area].removeItem(name);
  } catch {
    // The value lasts until the page is reloaded.
  }
}
