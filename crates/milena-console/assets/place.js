// Routing. The route is in the URL fragment, so links work behind any port-forward or proxy.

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

/// Returns the link to a view, omitting empty parameters.
export function link(path, query = {}) {
  const given = Object.entries(query).filter(([, value]) => value !== undefined && value !== null && value !== "");
  const search = new URLSearchParams(given).toString();
  return `#/${path.map(encodeURIComponent).join("/")}${search && `?${search}`}`;
}

/// Returns the link to the current view with changed parameters.
export function changed(query) {
  const now = here();
  return link(now.path, { ...now.query, ...query });
}

/// Navigates to `target`. With `quietly`, adds no history entry, which suits search-as-you-type.
export function go(target, { quietly = false } = {}) {
  if (!quietly && location.hash !== target) history.pushState(null, "", target);
  else history.replaceState(null, "", target);
  // Fire `hashchange` to render the new route, because `pushState` and `replaceState` do not fire it.
  window.dispatchEvent(new HashChangeEvent("hashchange"));
}
