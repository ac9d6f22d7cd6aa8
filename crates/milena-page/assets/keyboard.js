// Keys: / searches, Enter and arrows reach the hits, Escape closes.

import { searchNow } from "./parts.js";
import { changed, go, here } from "./place.js";

const searchField = () => document.querySelector("[data-search]");
const rowLinks = () => [...document.querySelectorAll("main [data-row]")];

/// `shown` waits until the view shows what the address names.
export function listenToKeys(shown) {
  document.addEventListener("keydown", (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey || event.isComposing || document.querySelector("dialog[open]")) return;
    if (event.target.matches("input[type=search]")) keyInSearch(event, shown);
    else if (event.key === "Escape") closeOpened();
    else if (event.target.matches("input, textarea, select")) return;
    else if (event.key === "/") beginSearch(event, shown);
    // In a long value arrows scroll.
    else if (["ArrowDown", "ArrowUp"].includes(event.key) && !event.target.matches("pre")) stepThroughRows(event);
  });
}

async function beginSearch(event, shown) {
  event.preventDefault();
  if (!searchField()) {
    // A view without a list searches the one that it belongs to.
    history.pushState(null, "", here().path[0] === "groups" ? "#/groups" : "#/topics");
    go(location.hash);
    await shown();
  }
  searchField()?.focus();
  searchField()?.select();
}

async function keyInSearch(event, shown) {
  const input = event.target;
  // The browser itself empties a field that has a text.
  if (event.key === "Escape" && !input.value) document.getElementById("main").focus({ preventScroll: true });
  if (event.key !== "ArrowDown" && event.key !== "Enter") return;
  event.preventDefault();
  const typed = input.value;
  if (!input.form) searchNow(typed);
  else if (event.key === "Enter" || typed !== (here().query[input.name] ?? "")) input.form.requestSubmit();
  await shown();
  if (document.activeElement === input && input.value === typed) rowLinks()[0]?.focus();
}

function stepThroughRows(event) {
  const rows = rowLinks();
  const down = event.key === "ArrowDown";
  const side = down ? Node.DOCUMENT_POSITION_FOLLOWING : Node.DOCUMENT_POSITION_PRECEDING;
  const onThatSide = rows.filter((row) => event.target.compareDocumentPosition(row) & side);
  const next = down ? onThatSide[0] : event.target === rows[0] ? searchField() : onThatSide.at(-1);
  if (!next) return;
  event.preventDefault();
  next.focus();
}

function closeOpened() {
  if (here().query.open) {
    document.querySelector("[data-row][aria-expanded=true]")?.focus();
    go(changed({ open: null }));
  } else {
    // Follow holds still while the keyboard is in its list.
    document.querySelector("main [aria-pressed=true]")?.focus();
  }
}
