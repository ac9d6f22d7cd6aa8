// Keyboard shortcuts: / searches, Enter and the arrow keys move to the results, Escape closes.

import { searchNow } from "./parts.js";
import { changed, go, here } from "./place.js";

const searchField = () => document.querySelector("[data-search]");
const rowLinks = () => [...document.querySelectorAll("main [data-row]")];

/// Installs the keyboard shortcuts. `shown` returns a promise that resolves once the view for the current URL
/// is rendered.
export function listenToKeys(shown) {
  document.addEventListener("keydown", (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey || event.isComposing || document.querySelector("dialog[open]")) return;
    if (event.target.matches("input[type=search]")) keyInSearch(event, shown);
    else if (event.key === "Escape") closeOpened();
    else if (event.target.matches("input, textarea, select")) return;
    else if (event.key === "/") beginSearch(event, shown);
    // Inside a long value, the arrow keys scroll.
    else if (["ArrowDown", "ArrowUp"].includes(event.key) && !event.target.matches("pre")) stepThroughRows(event);
  });
}

async function beginSearch(event, shown) {
  event.preventDefault();
  if (!searchField()) {
    // This view has no search field, so go to the list of groups or topics and search there.
    history.pushState(null, "", here().path[0] === "groups" ? "#/groups" : "#/topics");
    go(location.hash);
    await shown();
  }
  searchField()?.focus();
  searchField()?.select();
}

async function keyInSearch(event, shown) {
  const input = event.target;
  // Escape leaves an empty search field. If the field has text, the browser's default action clears it
  // instead.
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
    // Move the focus to the Follow/Stop button, because live updates are paused while the focus is in the
    // record list.
    document.querySelector("main [aria-pressed=true]")?.focus();
  }
}
