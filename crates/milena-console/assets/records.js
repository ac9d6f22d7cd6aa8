// Records view: browses a topic from either end, a time or an offset, with text filters.

import { get } from "./api.js";
import { produce } from "./changes.js";
import { csv, jsonLines, placeOf, saveFile } from "./export.js";
import { TIME_ZONE, count, many, time, zonedTime } from "./format.js";
import { h } from "./dom.js";
import { changed, go } from "./place.js";
import { changeButton, choice, field, openedRow, table, withNotice } from "./parts.js";
import { detail, short } from "./record.js";
import { heading } from "./topic.js";

const START_POSITIONS = [["newest", "Newest"], ["oldest", "Oldest"], ["time", "From a time"], ["offset", "From an offset"]];
const VALUE_FORMATS = [["", "Auto"], ["text", "Text"], ["json", "JSON"], ["bytes", "Bytes"]];
const RECORD_FILTERS = { key: "Key", value: "Value", header: "Header" };

// The list of records that was fetched last. Opening a record reuses it instead of fetching again, so that
// new records do not move the opened row.
let known = null;

/// Returns whether the list is hovered, touched or focused. Touch uses `:active`, because `:hover` persists
/// after a touch.
function isHoveredOrFocused() {
  const listed = document.querySelector('table[aria-label="Records"]');
  return Boolean(listed?.matches(lastPointer === "touch" ? ":active" : ":hover") || listed?.querySelector(":focus-visible"));
}

let lastPointer = null;
document.addEventListener("pointerover", (event) => (lastPointer = event.pointerType));

const isFiltered = (query) => Object.keys(RECORD_FILTERS).some((name) => query[name]);
const goesForwards = ({ from = "newest" }) => from !== "newest";

export const records = {
  title: ({ path }) => path[1],
  every: ({ query }) => (query.live ? 1 : null),

  async load({ path, query }, signal) {
    const { open, as, live, seen, ...asked } = query;
    const topic = path[1];
    // The Bytes format shows the raw record, not the result of decoding it with a schema.
    const raw = as === "bytes" ? 1 : null;
    const [partition, offset] = (open ?? "").split(":");
    const [list, look] = [JSON.stringify([topic, asked]), JSON.stringify([open, as])];
    const isHeld = () => Boolean(live) && known?.list === list && (Boolean(open) || isHoveredOrFocused());
    const stays = known?.raw === raw && (isHeld() || (known.list === list && known.look !== look));
    const [found, one] = await Promise.all([
      stays ? known.found : get("records", { topic, ...asked, raw }, signal),
      open ? get("record", { topic, partition, offset, raw }, signal).catch((error) => ({ error: error.message })) : null,
    ]);
    signal.throwIfAborted();
    // Check again whether live updates are paused, because the user may have moved the pointer over the list
    // during the request.
    const held = isHeld() && known.raw === raw;
    known = { list, look, raw, found: held ? known.found : found };
    return { ...known.found, open: one, held };
  },

  render(told, { path, query }, session) {
    const topic = path[1];
    return [heading(topic, session), tools(told, topic, query, session), listStatus(told, topic, query), list(told, topic, query, session), onwards(told, query)];
  },
};

function tools({ partitions }, topic, query, session) {
  const { from = "newest" } = query;
  const submit = (event) => {
    event.preventDefault();
    const given = Object.fromEntries(new FormData(event.currentTarget));
    if (given.from === "newest") given.from = null;
    if (given.from === "time" && given.at) given.at = new Date(given.at).getTime();
    go(changed({ at: null, ...given, past: null, seen: null, open: null }));
  };
  // When the user picks another kind of start position, clear its value (`at`), because a time cannot be used
  // as an offset or the reverse.
  const chooseBeginning = ({ target }) => {
    const given = Object.fromEntries(new FormData(target.form));
    go(changed({ ...given, from: target.value === "newest" ? null : target.value, at: null, past: null, seen: null, open: null, live: null }));
  };
  // Dropdowns apply immediately, text fields on submit.
  const choose = (event) => event.currentTarget.form.requestSubmit();
  const every = [["", "All"], ...Array.from({ length: partitions }, (_, index) => [String(index), String(index)])];
  return h(
    "form",
    { class: "tools records", key: "tools", onsubmit: submit },
    field("Show", choice("from", START_POSITIONS, from, { onchange: chooseBeginning })),
    from === "time" && field("Time", h("input", { name: "at", type: "datetime-local", step: "1", value: forInput(query.at), required: true })),
    from === "offset" && field("Offset", h("input", { name: "at", inputmode: "numeric", pattern: "[0-9]+", value: query.at ?? "0", required: true })),
    field("Partition", choice("partition", every, query.partition ?? "", { onchange: choose })),
    Object.entries(RECORD_FILTERS).map(([name, text]) =>
      field(`${text} contains`, h("input", { name, type: "search", "data-search": name === "value", value: query[name] ?? "", spellcheck: "false", autocomplete: "off" })),
    ),
    field("Values", choice("as", VALUE_FORMATS, query.as ?? "", { onchange: (event) => go(changed({ as: event.target.value })) })),
    h("button", { key: "show" }, "Show"),
    from === "newest" && h("a", { class: "button", key: "follow", href: changed({ live: query.live ? null : 1, past: null, seen: null }), "aria-pressed": query.live ? "true" : "false" }, query.live ? "Stop" : "Follow"),
    changeButton(session, "Produce", () => produce(topic, partitions, session)),
  );
}

function forInput(at) {
  if (!at) return "";
  return time(Number(at)).slice(0, 19).replace(" ", "T");
}

/// Renders the status line. Its height is constant, so that the rows do not move when live updates are
/// paused.
function listStatus({ records: found, held, more }, topic, query) {
  const listed = `the ${many(found.length, "record")} on this page`;
  const scope = more || query.past ? `only ${listed}. To export all records, run: milena consume ${topic} -o json` : listed;
  const save = (name, ending, write) => {
    const onclick = withNotice(async () => `${saveFile(`${topic}.${ending}`, await write(topic, found))}, with ${scope}`);
    return h("button", { type: "button", class: "small", title: `Exports ${scope}`, onclick }, name);
  };
  return h(
    "div",
    { class: "list-status", key: "status" },
    h("small", null, `Times in ${TIME_ZONE}`, query.live && (held ? " · paused" : " · following")),
    found.length > 0 && [save("Export JSON", "jsonl", jsonLines), save("Export CSV", "csv", csv)],
  );
}

/// Describes how far a search got: ", back to 2026-12-24 18:00:00 (UTC)".
function searchReach({ reached, more }, query) {
  const [direction, end] = goesForwards(query) ? ["up", "the newest record"] : ["back", "the oldest record"];
  const limit = [!more && end, reached !== null && zonedTime(reached)].filter(Boolean).join(" at ");
  return limit && `, ${direction} to ${limit}`;
}

/// Returns the number of records searched since the last match, including those of earlier pages
/// (`query.seen`).
const searchedSinceMatch = ({ searched }, query) => searched + (Number(query.seen) || 0);

const emptyMessage = ({ from, at }) =>
  from === "offset" && Number(at) >= 1e9 ? `There are no records from offset ${at} on. If it is a Unix time, select "From a time".` : "There are no records here.";

function list(told, topic, query, session) {
  const { records: found, open, searched, more } = told;
  const opened = query.open;
  const toggle = (record) => changed({ open: placeOf(record) === opened ? null : placeOf(record) });
  const columns = [
    { name: "Time", cell: ({ timestamp }) => time(timestamp) },
    { name: "Partition", number: true, cell: ({ partition }) => partition },
    {
      name: "Offset",
      number: true,
      cell: (record) => h("a", { href: toggle(record), "data-row": true, "aria-expanded": placeOf(record) === opened ? "true" : "false" }, record.offset),
    },
    { name: "Key", cell: ({ key }) => short(key, query.as) },
    { name: "Value", grow: true, cell: ({ value }) => short(value, query.as) },
  ];
  const here = found.some((record) => placeOf(record) === opened);
  const after = (record) => placeOf(record) === opened && openedRow(columns, detail(open, topic, query, session));
  return [
    // If the opened record is not in the list, for example because newer records displaced it, show it above
    // the list.
    open && !here && h("section", { class: "opened", key: "opened" }, h("h2", null, `Partition ${opened.replace(":", ", offset ")}`), detail(open, topic, query, session)),
    found.length
      ? table("Records", columns, found, placeOf, { after })
      : h("p", { class: "empty" }, searched ? `No match in ${many(searchedSinceMatch(told, query), "record")}${searchReach(told, query)}.` : more ? "" : emptyMessage(query)),
  ];
}

function onwards(told, query) {
  const { more, searched, records: found } = told;
  if (!more && !query.past) return null;
  const next = changed({ past: more, seen: found.length ? null : searchedSinceMatch(told, query), open: null, live: null });
  return h(
    "nav",
    { class: "pages", key: "pages", "aria-label": "More records" },
    query.past && h("a", { key: "first", href: changed({ past: null, seen: null, open: null }) }, "First page"),
    isFiltered(query) && found.length > 0 && h("span", { class: "dim" }, `${count(found.length)} of ${many(searched, "record")}${searchReach(told, query)}`),
    more && h("a", { key: "next", href: next, rel: "next", "data-row": true }, isFiltered(query) ? "Continue search" : goesForwards(query) ? "Newer" : "Older"),
  );
}
