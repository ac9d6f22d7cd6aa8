// Where a person was in each view, so that a list is as they left it when they come back.

// By the address of a view without its parameters: the whole address, how far it was scrolled, and the link that had the focus.
const visits = new Map();

history.scrollRestoration = "manual";

export const withoutQuery = (address) => address.split("?")[0];

/// Notes the view that is about to make way for another.
export function rememberVisit(address) {
  visits.set(withoutQuery(address), { address, scrolled: scrollY, row: document.activeElement?.closest("[data-row]")?.getAttribute("href") });
}

/// The link to a list with the search, order and page that it had last.
export function linkBack(list) {
  return visits.get(list)?.address ?? list;
}

/// Scrolls to where the person was at this address, else to the top. Returns the row's link that had the focus, if any.
export function resumeVisit(address) {
  const visit = visits.get(withoutQuery(address));
  const isSame = visit?.address === address;
  scrollTo(0, isSame ? visit.scrolled : 0);
  return isSame ? [...document.querySelectorAll("main [data-row]")].find((row) => row.getAttribute("href") === visit.row) : undefined;
}
