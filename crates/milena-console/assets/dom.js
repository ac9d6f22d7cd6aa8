// Builds DOM elements and updates them in place. Strings always become text nodes, so data from the cluster
// is never parsed as markup.

const SVG = "http://www.w3.org/2000/svg";
const SVG_TAGS = new Set(["svg", "path", "line", "rect"]);
// The tags of form fields. Testing an element for a property such as `value` would not work, because a <form>
// has a property for each of its fields, and a field may be named "value".
const FIELDS = new Set(["INPUT", "SELECT", "TEXTAREA"]);
const handlers = Symbol("handlers");
const key = Symbol("key");
// The value a field was last rendered with, regardless of later user input.
const given = Symbol("given");

// The only event listener that is added to elements. It calls the element's current handler, so a re-render
// can replace the handler without removing listeners.
function dispatch(event) {
  return event.currentTarget[handlers]?.[event.type]?.(event);
}

/// Creates an element. `on…` sets a handler, `key` identifies it among its siblings, `style` is an object,
/// and the rest are attributes.
export function h(tag, attributes, ...children) {
  const element = SVG_TAGS.has(tag) ? document.createElementNS(SVG, tag) : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (value === null || value === undefined || value === false) continue;
    if (name === "key") element[key] = value;
    else if (name === "style") Object.assign(element.style, value);
    else if (name.startsWith("on")) listen(element, name.slice(2), value);
    else element.setAttribute(name, value === true ? "" : value);
  }
  element.append(...nodes(children));
  if (FIELDS.has(element.nodeName)) element[given] = element.value;
  return element;
}

function listen(element, type, handler) {
  element[handlers] = { ...element[handlers], [type]: handler };
  element.addEventListener(type, dispatch);
}

function nodes(children) {
  const shown = children.flat(Infinity).filter((child) => child !== null && child !== undefined && child !== false);
  return shown.map((child) => (child instanceof Node ? child : document.createTextNode(String(child))));
}

/// Updates the element's content to match `children`. Unchanged nodes are kept, so focus, selection, scroll
/// position and typed text survive a refresh.
export function show(element, ...children) {
  const focused = document.activeElement;
  reconcile(element, nodes(children));
  // Moving an element makes it lose focus.
  if (focused?.isConnected && focused !== document.activeElement) focused.focus({ preventScroll: true });
}

function reconcile(parent, wanted) {
  const keyed = new Map();
  const wantedKeys = new Set(wanted.map((child) => child[key]));
  for (const child of [...parent.childNodes].filter((one) => one[key] !== undefined)) {
    if (wantedKeys.has(child[key])) keyed.set(child[key], child);
    else child.remove();
  }
  let place = parent.firstChild;
  for (const child of wanted) {
    const known = child[key] !== undefined ? keyed.get(child[key]) : place;
    if (known && known[key] === child[key] && known.nodeName === child.nodeName) {
      if (known === place) place = place.nextSibling;
      else parent.insertBefore(known, place);
      update(known, child);
    } else {
      parent.insertBefore(child, place);
    }
  }
  while (place) {
    const next = place.nextSibling;
    place.remove();
    place = next;
  }
}

function update(old, wanted) {
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== wanted.data) old.data = wanted.data;
    return;
  }
  for (const { name } of [...old.attributes]) {
    // Keep the `open` attribute, because it records that the user expanded or opened the element.
    if (!wanted.hasAttribute(name) && name !== "open") old.removeAttribute(name);
  }
  for (const { name, value } of wanted.attributes) {
    // Set the style through `cssText`, because the content security policy blocks setting the `style`
    // attribute.
    if (name === "style") old.style.cssText = value;
    else if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  for (const type of Object.keys(wanted[handlers] ?? {})) old.addEventListener(type, dispatch);
  old[handlers] = wanted[handlers];
  reconcile(old, [...wanted.childNodes]);
  if (old[given] !== wanted[given]) {
    const isSubmitted = old.form && old.value === old[given];
    old[given] = wanted[given];
    // Do not overwrite a field while the user is typing in it.
    if (old !== document.activeElement || isSubmitted || old.nodeName === "SELECT") old.value = wanted.value;
  }
}
