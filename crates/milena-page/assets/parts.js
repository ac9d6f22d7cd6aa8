// What several views show alike.

import { count } from "./format.js";
import { h } from "./dom.js";
import { changed, go, here } from "./place.js";

const SEARCH_DELAY_MS = 120;
const NOTICE_MS = 5000;
let searchTimer = null;
let noticeTimer = null;

/// What a person reads in the place of an empty list, where rights hide topics.
export const NO_TOPICS_ALLOWED = "Your login has no right to describe any that this cluster has. An administrator can grant it.";

/// A table. Columns have `name`, `cell`, and as they like: `number`, `sort` (its name for the broker), `wide` (left out in
/// narrow windows), `grow` (takes the room that is left), `title`. In a narrow window a `stacked` one has a block for each row.
export function table(label, columns, rows, keyOf, { order = null, descending = false, after = null, stacked = false } = {}) {
  const classes = (column) => [column.number && "number", column.wide && "wide", column.grow && "grow"].filter(Boolean).join(" ");
  const head = (column) => {
    const sorted = column.sort && column.sort === order;
    const direction = sorted ? (descending ? "descending" : "ascending") : null;
    return h("th", { scope: "col", class: classes(column), "aria-sort": direction }, column.sort ? sorter(column, direction) : column.name);
  };
  const body = rows.flatMap((row) => [
    h(
      "tr",
      { key: keyOf(row), onclick: openRow },
      columns.map((column) => h("td", { class: classes(column), title: column.title?.(row), "data-label": typeof column.name === "string" && column.name }, column.cell(row))),
    ),
    after?.(row),
  ]);
  return h(
    "div",
    { class: stacked ? "table stacked" : "table", key: label },
    h("table", { "aria-label": label }, h("thead", null, h("tr", null, columns.map(head))), h("tbody", null, body)),
  );
}

/// A click anywhere on a row does what its link does, unless the person selects text.
function openRow(event) {
  const link = event.currentTarget.querySelector("a[data-row]");
  const selects = !getSelection().isCollapsed && event.currentTarget.contains(getSelection().anchorNode);
  if (!link || selects || event.target.closest("a, button")) return;
  link.focus({ preventScroll: true, focusVisible: false });
  link.click();
}

/// The row below another that shows it in full.
export function openedRow(columns, content) {
  return h("tr", { class: "opened", key: "opened" }, h("td", { colspan: columns.length }, content));
}

/// A button that changes something, or how to allow that.
export function changeButton(session, name, onclick) {
  return session.changes ? h("button", { type: "button", key: name, onclick }, name) : readOnlyHint();
}

export function readOnlyHint() {
  return h("small", { class: "hint" }, "This page only reads. To allow changes set ", h("code", null, "milena.page.changes=true"), " in spec.config of the KafkaCluster, or with --config.");
}

/// A handler that says for a moment how it went: `act` returns the text.
export function withNotice(act) {
  return async () => {
    const notice = document.getElementById("notice");
    notice.textContent = await act().catch((error) => error.message);
    clearTimeout(noticeTimer);
    noticeTimer = setTimeout(() => notice.replaceChildren(), NOTICE_MS);
  };
}

function sorter(column, direction) {
  // Names go up first, numbers down.
  const up = direction ? direction === "descending" : !column.number;
  return h("a", { href: changed({ sort: column.sort, up: up ? 1 : 0, page: null }) }, column.name);
}

/// Searches without waiting for further letters.
export function searchNow(text) {
  clearTimeout(searchTimer);
  if (text !== (here().query.search ?? "")) go(changed({ search: text, page: null }), { quietly: true });
}

/// A field that searches while somebody types.
export function search(label) {
  const type = ({ target }) => {
    const typedAt = location.hash;
    clearTimeout(searchTimer);
    searchTimer = setTimeout(() => location.hash === typedAt && searchNow(target.value), SEARCH_DELAY_MS);
  };
  return h("input", {
    type: "search",
    "aria-label": label,
    placeholder: `${label}  /`,
    "data-search": true,
    oninput: type,
    value: here().query.search ?? "",
    spellcheck: "false",
    autocomplete: "off",
  });
}

/// "1–50 of 10,000", with the way to the others.
export function pages(found, size) {
  const page = Number(here().query.page ?? 0);
  if (found <= size && page === 0) return null;
  const first = page * size;
  const last = Math.min(first + size, found);
  return h(
    "nav",
    { class: "pages", key: "pages", "aria-label": "Pages" },
    page > 0 ? h("a", { href: changed({ page: page - 1 || null }), rel: "prev", key: "previous" }, "Previous") : h("span", { class: "dim" }, "Previous"),
    h("span", null, found > first ? `${count(first + 1)}–${count(last)} of ${count(found)}` : `${count(found)} in all`),
    last < found ? h("a", { href: changed({ page: page + 1 }), rel: "next", key: "next" }, "Next") : h("span", { class: "dim" }, "Next"),
  );
}

/// How full something is.
export function meter(part, label) {
  const percent = Math.max(0, Math.min(100, part * 100));
  const state = percent >= 95 ? "bad" : percent >= 85 ? "warn" : "";
  return h("span", { class: `meter ${state}`, role: "img", "aria-label": label }, h("span", { style: { width: `${percent.toFixed(1)}%` } }));
}

/// Links to the parts of a view; the chosen one is marked.
export function tabs(label, links) {
  return h(
    "nav",
    { class: "tabs", "aria-label": label },
    links.map(([name, href, chosen]) => h("a", { href, "aria-current": chosen ? "page" : null }, name)),
  );
}

/// A field with its name. `scope` tells it from fields of the same name elsewhere on the page.
export function field(name, input, hint = null, scope = "view") {
  input.id = `${scope}-${input.name}`;
  return h("div", { class: "field", key: name }, h("label", { for: input.id }, name), input, hint && h("small", null, hint));
}

export function choice(name, options, chosen, attributes = {}) {
  const option = ([value, text]) => h("option", { value, selected: value === chosen }, text);
  return h("select", { name, ...attributes }, options.map(option));
}
