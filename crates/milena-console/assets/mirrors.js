// Mirrors view: the state and lag of each KafkaMirror.

import { get } from "./api.js";
import { count, duration, line, many } from "./format.js";
import { h } from "./dom.js";
import { lagOf } from "./groups.js";
import { link } from "./place.js";
import { table } from "./parts.js";

export const mirrors = {
  title: () => "Mirrors",
  every: () => 2,

  load: (place, signal) => get("mirrors", {}, signal),

  render({ mirrors: all }) {
    return [
      h("h1", null, "Mirrors ", h("span", { class: "dim" }, count(all.length))),
      all.length ? all.map(mirror) : h("p", { class: "empty" }, "There are no mirrors. Create a KafkaMirror to add one."),
    ];
  },
};

function mirror({ name, source, serving, wanted, recordsBehind, secondsBehind, topicCount, topics, conditions, mayBeMissing }) {
  const ready = conditions.find(({ type }) => type === "Ready");
  const troubles = conditions.filter(({ type, status, reason }) => status === "True" && !["Ready", "CaughtUp"].includes(type) && reason !== ready?.reason);
  const served = serving === "Here" ? `Served by this cluster, cut over from ${source}` : `Served by ${source}`;
  const change = wanted !== serving && (wanted === "Here" ? "; cutover requested" : "; failback requested");
  const topic = (one) => h("a", { href: link(["topics", one]), "data-row": true }, line(one));
  const behind = [
    { name: "Topic", grow: true, cell: (row) => topic(row.name) },
    { name: "Time lag", number: true, cell: (row) => duration(row.secondsBehind * 1000) },
    { name: "Lag", number: true, cell: (row) => lagOf(row.recordsBehind) },
  ];
  const missing = [
    { name: "Topic", cell: (row) => topic(row.topic) },
    { name: "Known to be missing", number: true, cell: ({ records }) => count(records) },
    { name: "Possibly missing since", cell: ({ since }) => since ?? "–" },
    { name: "From partition:offset", grow: true, cell: ({ fromOffsets }) => fromOffsets.replaceAll(",", " ") || "–" },
  ];
  return h(
    "section",
    { key: name },
    h("h2", null, line(name)),
    h("p", null, line(served), change, `. ${many(topicCount, "topic")}, ${many(recordsBehind, "record")} and ${duration(secondsBehind * 1000)} behind.`),
    ready && h("p", { class: ready.status === "True" ? "good" : "warn" }, `${ready.reason}: `, line(ready.message)),
    troubles.map(({ type, message }) => h("p", { class: "warn", key: type }, `${type}: `, line(message))),
    mayBeMissing.length > 0 && [h("h2", null, "Records that may exist only on the source"), table(`Missing records of ${name}`, missing, mayBeMissing, (row) => row.topic, { stacked: true })],
    topics.length > 0 && table(`Topics of ${name}`, behind, topics, (row) => row.name),
    topicCount > topics.length && h("p", { class: "dim" }, `Not shown: ${many(topicCount - topics.length, "more topic")} with the same or less lag.`),
  );
}
