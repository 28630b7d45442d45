// Builds and updates the DOM. A string always becomes text, never markup.

const SVG_NAMESPACE = "http://www.w3.org/2000/svg";
const LIVE_PROPERTIES = new Set(["value", "checked"]); // their attributes are only defaults
const propsOf = new WeakMap();

/**
 * Create an element: `h("a.link.muted", {href, onclick}, "text", child, [more])`.
 *
 * The props are optional. `onNAME` adds a listener, `class` is a string or an array whose falsy
 * items are dropped, `style` is an object with CSS property names, and `key` identifies the element
 * for `patch`. All others are attributes. Attributes and children that are null, undefined or false
 * are omitted, except that `aria-` attributes keep "false".
 */
export function h(selector, ...rest) {
  return build((tag) => document.createElement(tag), selector, rest);
}

/** Create an SVG element, like `h`. */
export function svg(selector, ...rest) {
  return build((tag) => document.createElementNS(SVG_NAMESPACE, tag), selector, rest);
}

/**
 * Make the children of `parent` look like `children`, by changing the nodes that are there.
 *
 * Focus, text selection and scroll positions survive, so use it for everything that refreshes.
 * Elements are matched by `key`, or else in order. The new nodes may be discarded, so a listener
 * must use `event.currentTarget` instead of a reference to one of them.
 */
export function patch(parent, ...children) {
  const keyed = new Map();
  const unkeyed = [];
  for (const node of parent.childNodes) {
    const key = propsOf.get(node)?.key;
    if (key === undefined) unkeyed.push(node);
    else keyed.set(key, node);
  }
  let position = 0;
  const wanted = toNodes(children).map((fresh) => {
    const key = propsOf.get(fresh)?.key;
    const old = key === undefined ? unkeyed[position++] : keyed.get(key);
    keyed.delete(key);
    return old?.nodeName === fresh.nodeName ? update(old, fresh) : fresh;
  });
  arrange(parent, wanted);
}

function update(old, fresh) {
  if (old === fresh) return old;
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== fresh.data) old.data = fresh.data;
    return old;
  }
  if (!propsOf.has(old) || !propsOf.has(fresh)) return fresh;
  patch(old, [...fresh.childNodes]);
  setProps(old, propsOf.get(fresh));
  return old;
}

/** Put the nodes in order without moving the one that has the focus, which would lose it. */
function arrange(parent, wanted) {
  const kept = new Set(wanted);
  for (const node of [...parent.childNodes]) {
    if (!kept.has(node)) node.remove();
  }
  let next = parent.firstChild;
  for (const node of wanted) {
    if (node === next || (node.parentNode === parent && node.contains(document.activeElement))) {
      next = node.nextSibling;
    } else {
      parent.insertBefore(node, next);
    }
  }
}

function build(create, selector, rest) {
  const [tag, ...classes] = selector.split(".");
  const element = create(tag || "div");
  const props = rest[0]?.constructor === Object ? rest.shift() : {};
  for (const node of toNodes(rest)) element.append(node);
  const className = [classes, props.class].flat().filter(Boolean).join(" ");
  setProps(element, { ...props, class: className || null });
  return element;
}

function toNodes(children) {
  return children
    .flat(Infinity)
    .filter((child) => child !== null && child !== undefined && child !== false && child !== "")
    .map((child) => (child instanceof Node ? child : document.createTextNode(child)));
}

function setProps(element, props) {
  const previous = propsOf.get(element) ?? {};
  propsOf.set(element, props);
  for (const name of Object.keys({ ...previous, ...props })) {
    const value = props[name];
    if (name === "key" || value === previous[name]) continue;
    if (name.startsWith("on")) element.addEventListener(name.slice(2), dispatch);
    else if (name === "style") setStyle(element, previous.style, value);
    else if (LIVE_PROPERTIES.has(name)) element[name] = value ?? "";
    else setAttribute(element, name, value);
  }
}

function dispatch(event) {
  propsOf.get(event.currentTarget)[`on${event.type}`]?.(event);
}

function setStyle(element, previous, style) {
  for (const name of Object.keys({ ...previous, ...style })) {
    element.style.setProperty(name, style?.[name] ?? "");
  }
}

function setAttribute(element, name, value) {
  const isFlag = typeof value === "boolean" && !name.startsWith("aria-");
  if (value === null || value === undefined || (isFlag && !value)) element.removeAttribute(name);
  else element.setAttribute(name, isFlag ? "" : value);
}
