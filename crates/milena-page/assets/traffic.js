// Traffic view: bytes by application and topic, including cross-zone bytes.

import { get } from "./api.js";
import { bytes, line } from "./format.js";
import { h } from "./dom.js";
import { changed, link } from "./place.js";
import { pages, search, table, tabs } from "./parts.js";

const ROWS_PER_PAGE = 50;
const GROUPINGS = [["Applications and topics", undefined], ["Applications", "application"], ["Topics", "topic"]];
// The topic name of the row that sums up the topics that brokers do not track individually, and those that
// the user is not authorized to see.
const OTHER_TOPICS = "(others)";

const total = ({ withinZone, acrossZones, unknown }) => withinZone + acrossZones + unknown;

export const traffic = {
  title: () => "Traffic",
  every: () => 3,

  async load({ query: { search: text, by, sort, up, page = 0 } }, signal) {
    try {
      return await get("applications", { search: text, by, sort, up, from: page * ROWS_PER_PAGE, count: ROWS_PER_PAGE }, signal);
    } catch (error) {
      if (error.status === 403) return { refusal: error.message };
      throw error;
    }
  },

  render({ refusal, rows, found, sum }, { query: { search: text, by, sort = "across", up } }) {
    if (refusal) return [h("h1", null, "Traffic"), h("p", { class: "empty" }, `Not authorized: ${refusal}`)];
    const nothing = text ? "No application or topic matches the search." : "No records were written or read since the brokers started.";
    return [
      h("h1", null, "Traffic"),
      tabs("Traffic by", GROUPINGS.map(([name, value]) => [name, changed({ by: value, sort: null, up: null, page: null }), value === by])),
      h("div", { class: "tools", key: "tools" }, search("Search applications and topics")),
      found > 0 && h("p", { key: "sum" }, summary(sum)),
      rows.length
        ? table("Traffic", columns(by), rows, ({ application, topic }) => `${topic} ${application}`, { order: sort, descending: up !== "1", stacked: true })
        : h("p", { class: "empty" }, nothing),
      pages(found, ROWS_PER_PAGE),
    ];
  },
};

function summary(sum) {
  if (sum.unknown === total(sum)) return `${bytes(total(sum))} since the brokers started. The zones of these clients are not known.`;
  const unknown = sum.unknown ? `; the zone is unknown for ${bytes(sum.unknown)}` : "";
  return `${bytes(sum.acrossZones)} of ${bytes(total(sum))} crossed zones since the brokers started${unknown}.`;
}

function columns(by) {
  const both = (row, part) => row.in[part] + row.out[part];
  const isKnown = (row) => both(row, "withinZone") + both(row, "acrossZones") > 0;
  const topicLink = ({ topic }) => (topic === OTHER_TOPICS ? topic : h("a", { href: link(["topics", topic]), "data-row": by === "topic" }, line(topic)));
  return [
    by !== "topic" && { name: "Application", sort: "application", grow: true, cell: (row) => h("span", { tabindex: "-1", "data-row": true }, line(row.application)) },
    by !== "application" && { name: "Topic", sort: "topic", grow: by === "topic", cell: topicLink },
    { name: "In", sort: "in", number: true, cell: (row) => bytes(total(row.in)) },
    { name: "Out", sort: "out", number: true, cell: (row) => bytes(total(row.out)) },
    {
      name: "Cross-zone",
      sort: "across",
      number: true,
      title: (row) => `${bytes(row.in.acrossZones)} in, ${bytes(row.out.acrossZones)} out`,
      cell: (row) => bytes(isKnown(row) ? both(row, "acrossZones") : null),
    },
    { name: "Zone unknown", number: true, wide: true, cell: (row) => bytes(both(row, "unknown")) },
  ].filter(Boolean);
}
