// Remembers the state of each view, so that a list is unchanged when the user returns to it.

// Maps each visited route, without its query string, to the state in which the user left that view: the route
// with its query string, the scroll position, and the link of the table row that had focus.
const visits = new Map();

history.scrollRestoration = "manual";

export const withoutQuery = (address) => address.split("?")[0];

/// Saves the state of the view that is being left.
export function rememberVisit(address) {
  visits.set(withoutQuery(address), { address, scrolled: scrollY, row: document.activeElement?.closest("[data-row]")?.getAttribute("href") });
}

/// Returns the link to a list with its last search, sort order and page.
export function linkBack(list) {
  return visits.get(list)?.address ?? list;
}

/// Restores the scroll position for this route, or scrolls to the top. Returns the row link that had focus,
/// if any.
export function resumeVisit(address) {
  const visit = visits.get(withoutQuery(address));
  const isSame = visit?.address === address;
  scrollTo(0, isSame ? visit.scrolled : 0);
  return isSame ? [...document.querySelectorAll("main [data-row]")].find((row) => row.getAttribute("href") === visit.row) : undefined;
}
