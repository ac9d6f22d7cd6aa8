// Where somebody is: the part of the address after #, so that each view has a link, behind any port-forward or proxy.

/// "#/topics/orders/records?from=oldest" is { path: ["topics", "orders", "records"], query: { from: "oldest" } }.
export function here() {
  const [path, search = ""] = location.hash.replace(/^#\/?/, "").split(/\?(.*)/s);
  return { path: path.split("/").filter(Boolean).map(decode), query: Object.fromEntries(new URLSearchParams(search)) };
}

function decode(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

/// The link to a view. Whatever is empty is left out.
export function link(path, query = {}) {
  const given = Object.entries(query).filter(([, value]) => value !== undefined && value !== null && value !== "");
  const search = new URLSearchParams(given).toString();
  return `#/${path.map(encodeURIComponent).join("/")}${search && `?${search}`}`;
}

/// The link to this view with other parameters.
export function changed(query) {
  const now = here();
  return link(now.path, { ...now.query, ...query });
}

/// Goes there. What is typed letter by letter makes no history.
export function go(target, { quietly = false } = {}) {
  if (!quietly && location.hash !== target) history.pushState(null, "", target);
  else history.replaceState(null, "", target);
  // The browser itself says nothing of these.
  window.dispatchEvent(new HashChangeEvent("hashchange"));
}
