// Elements from plain values, and their change in place. Text becomes text nodes: nothing that comes from the cluster is
// ever read as markup.

const SVG = "http://www.w3.org/2000/svg";
const DRAWN = new Set(["svg", "path", "line", "rect"]);
// By name: a form has a property for each field in it, whatever that is called.
const FIELDS = new Set(["INPUT", "SELECT", "TEXTAREA"]);
const handlers = Symbol("handlers");
const key = Symbol("key");
// What a field was given to show, whatever somebody has made of it since.
const given = Symbol("given");

// One listener for each kind of event: what it calls can be changed with the element.
function dispatch(event) {
  return event.currentTarget[handlers]?.[event.type]?.(event);
}

/// An element. `on…` are handlers, `key` tells it from its siblings, `style` is an object, the rest are attributes.
export function h(tag, attributes, ...children) {
  const element = DRAWN.has(tag) ? document.createElementNS(SVG, tag) : document.createElement(tag);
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

/// Makes the element's content equal to these children. What stays the same is left alone, so focus, selection, scrolling
/// and what somebody is typing survive a refresh.
export function show(element, ...children) {
  const focused = document.activeElement;
  reconcile(element, nodes(children));
  // An element that changes its place loses the focus.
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
    // A person opens and closes these.
    if (!wanted.hasAttribute(name) && name !== "open") old.removeAttribute(name);
  }
  for (const { name, value } of wanted.attributes) {
    // The content security policy refuses styles that are set as an attribute.
    if (name === "style") old.style.cssText = value;
    else if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  for (const type of Object.keys(wanted[handlers] ?? {})) old.addEventListener(type, dispatch);
  old[handlers] = wanted[handlers];
  reconcile(old, [...wanted.childNodes]);
  if (old[given] !== wanted[given]) {
    const isSubmitted = old.form && old.value === old[given];
    old[given] = wanted[given];
    // A field in which a person types keeps its text.
    if (old !== document.activeElement || isSubmitted || old.nodeName === "SELECT") old.value = wanted.value;
  }
}
